//! The top-level command and its subcommands.

use std::path::PathBuf;

use clap::{Args, CommandFactory, Parser, Subcommand};

use super::groups::{Groups, Queue};
use super::lab::{Floor, MaxRate, Report, RunWorkload, Sweep, Versus};
use super::neighbours::Neighbours;
use super::perf::{ConsumerPerf, ProducerPerf};
use super::records::{Capacity, Cold, Fetch, Idle, OpenLoop, Produce, Transactions, Unbatched};
use super::secrets;

/// Generates load on a Kafka-compatible broker and measures the results.
///
/// To measure the broker's CPU time and memory, run it on this machine and pass its process ID
/// (--pid).
#[derive(Debug, Parser)]
#[command(name = "riverrun-bench", version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// A file of Kafka client properties, for TLS and SASL
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) command_config: Option<PathBuf>,
}

impl Arguments {
    /// Like `parse`, but an error quotes no secret.
    pub(crate) fn parse_or_exit() -> Self {
        let words = Self::words();
        for word in &words {
            perf::secrets::remember_within(word);
        }
        Self::try_parse().unwrap_or_else(|error| {
            let hidden = Self::try_parse_from(Self::without_secrets(&words));
            hidden.err().unwrap_or(error).exit()
        })
    }

    /// Returns the command line of this process, without secrets.
    pub(crate) fn recorded() -> Vec<String> {
        Self::without_secrets(&Self::words())
    }

    pub(crate) fn without_secrets(words: &[String]) -> Vec<String> {
        secrets::hidden(&Self::command(), words)
    }

    fn words() -> Vec<String> {
        let arguments = std::env::args_os().skip(1);
        let arguments = arguments.map(|it| it.to_string_lossy().into_owned());
        std::iter::once("riverrun-bench".to_owned())
            .chain(arguments)
            .collect()
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run workloads against any number of brokers
    Run(RunWorkload),
    /// Measure the latency of a workload at several rates
    Sweep(Sweep),
    /// Find the highest rate of a workload that meets a latency target
    MaxRate(MaxRate),
    /// Compare two running clusters over pairs of alternating runs
    Versus(Versus),
    /// Produce records, with the flags and output of Kafka's kafka-producer-perf-test
    ProducerPerf(ProducerPerf),
    /// Consume records, with the flags and output of Kafka's kafka-consumer-perf-test
    ConsumerPerf(ConsumerPerf),
    /// Measure the network, checksum and disk limits of this machine, without a broker
    Floor(Floor),
    /// Combine results of `run`, `sweep` and `versus` in one page or table, and merge parts
    Report(Report),
    /// Produce batches as fast as they are acknowledged
    Produce(Produce),
    /// Read a topic from beginning to end
    Fetch(Fetch),
    /// Produce one record per request, with one request in flight per connection (closed loop)
    Unbatched(Unbatched),
    /// Commit one transaction after the other (closed loop)
    Transactions(Transactions),
    /// Process records with the workers of a share group
    Queue(Queue),
    /// Produce single records at a fixed rate, measuring latency from each record's due time
    OpenLoop(OpenLoop),
    /// Find the highest rate of single records that meets a latency target
    Capacity(Capacity),
    /// Hold idle connections open and measure the memory per connection
    Idle(Idle),
    /// Compare a tail consumer's latency with and without readers of uncached history
    Cold(Cold),
    /// Compare a small producer's latency alone and beside other work on the broker
    Neighbours(Neighbours),
    /// Benchmark consumer group rebalances and offset commits
    #[command(subcommand)]
    Groups(Groups),
    /// Compare one field across the JSON results of alternating runs
    Compare(Compare),
}

/// Options of `compare`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Compare {
    /// Results to compare, one line of JSON per run
    pub(crate) a: PathBuf,
    /// Reference results, in the same order
    pub(crate) b: PathBuf,
    /// The field to compare, as a JSON pointer such as /broker/cpu_s_per_gib
    #[arg(long, value_name = "POINTER")]
    pub(crate) field: String,
    /// A title for the comparison
    #[arg(long)]
    pub(crate) title: Option<String>,
    /// Print the comparison as one line of JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_type_of_an_option_or_the_name_of_a_property_hides_a_value() {
        for line in [
            "producer-perf --producer-props acks=1 sasl.jaas.config=# ssl.key.password=# # --topic t",
            "consumer-perf --command-property=sasl.password=# --command-property sasl.mechanism=PLAIN",
            "neighbours --metrics # --restart-command=# --scrub-command # --label a",
            "run --misspelled ssl.keystore.key=# --keys=5 --require records>=1",
        ] {
            let words: Vec<_> = line
                .split(' ')
                .map(|it| it.replace('#', "hunter2"))
                .collect();
            let hidden = Arguments::without_secrets(&words).join(" ");
            assert_eq!(hidden, line.replace('#', "[hidden]"));
        }
    }

    #[test]
    fn options_serialize_with_their_defaults() {
        let text = "riverrun-bench produce --batch-size 1KiB --acks 1 --topic-config a=b=c";
        let arguments = Arguments::parse_from(text.split(' '));
        let Command::Produce(produce) = arguments.command else {
            panic!("produce");
        };
        let options = serde_json::to_value(&produce).unwrap();
        assert_eq!(options["batch_size"], 1024);
        assert_eq!(options["acks"], "leader");
        assert_eq!(options["in_flight"], 5);
        assert_eq!(options["topic_config"][0][1], "b=c");
    }
}
