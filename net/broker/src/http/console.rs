//! What the console asks of the cluster: read from the path and the query of a request.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::http::{Part, Response};

/// How long a browser may take to read a part of an answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// How many records one answer may have.
const RECORDS_MAX: usize = 500;

/// How many it has if nobody says.
const RECORDS: usize = 50;

/// Something that clients of the cluster can find out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Its nodes, directories and problems.
    Cluster,
    /// What brokers have set.
    Configs,
    Topics,
    Topic {
        name: String,
    },
    /// Records of one partition, or of all.
    Records {
        topic: String,
        partition: Option<i32>,
        /// An offset or a time, as `riverrun consume --offset` takes it; nothing for the newest records.
        from: Option<String>,
        count: usize,
    },
    Groups,
    Group {
        name: String,
    },
}

/// A question that was asked over a connection, which gets the answer.
pub struct Inquiry {
    pub question: Question,
    /// Where this node is reached as a broker.
    pub broker: SocketAddr,
    pub reply: Reply,
}

/// A connection that waits for its answer, on no shard.
pub struct Reply {
    pub(super) stream: TcpStream,
    pub(super) part: Part,
}

impl Reply {
    /// Answers with a document, or with the reason why there is none.
    ///
    /// *Errors*: the connection failed.
    pub fn send(mut self, answer: Result<&serde_json::Value, &str>) -> std::io::Result<()> {
        use std::io::Write as _;

        self.stream.set_write_timeout(Some(PATIENCE))?;
        let response = match answer {
            Ok(document) => Response::json("200 OK", document),
            Err(reason) => {
                let document = serde_json::json!({ "error": reason });
                Response::json("502 Bad Gateway", &document)
            }
        };
        for piece in response.into_pieces(self.part) {
            self.stream.write_all(&piece)?;
        }
        self.stream.shutdown(std::net::Shutdown::Write)
    }
}

impl Question {
    /// Reads a question; `None`: there is none of this name, or something is missing.
    pub(super) fn parse(path: &str, query: &str) -> Option<Self> {
        let values: Vec<_> = form_urlencoded::parse(query.as_bytes()).collect();
        let value = |name: &str| {
            let found = values.iter().find(|(key, _)| key == name);
            found
                .map(|(_, value)| value.to_string())
                .filter(|it| !it.is_empty())
        };
        Some(match path {
            "/api/cluster" => Self::Cluster,
            "/api/configs" => Self::Configs,
            "/api/topics" => Self::Topics,
            "/api/topic" => Self::Topic {
                name: value("name")?,
            },
            "/api/records" => Self::Records {
                topic: value("topic")?,
                partition: match value("partition") {
                    Some(number) => Some(number.parse().ok().filter(|it| *it >= 0)?),
                    None => None,
                },
                from: value("from"),
                count: match value("count") {
                    Some(number) => number.parse::<usize>().ok()?.clamp(1, RECORDS_MAX),
                    None => RECORDS,
                },
            },
            "/api/groups" => Self::Groups,
            "/api/group" => Self::Group {
                name: value("name")?,
            },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_are_read_with_what_they_name() {
        let topic = Question::Topic {
            name: "a b&c/ä".to_owned(),
        };
        let parsed = Question::parse("/api/topic", "name=a+b%26c%2F%C3%A4");
        assert_eq!(parsed, Some(topic));
        let records = |partition, from: Option<&str>, count| {
            Some(Question::Records {
                topic: "t".to_owned(),
                partition,
                from: from.map(str::to_owned),
                count,
            })
        };
        let parse = |query| Question::parse("/api/records", query);
        assert_eq!(parse("topic=t"), records(None, None, RECORDS));
        let query = "topic=t&partition=3&from=17&count=9999999";
        assert_eq!(parse(query), records(Some(3), Some("17"), RECORDS_MAX));
        assert_eq!(
            parse("topic=t&partition=&from="),
            records(None, None, RECORDS)
        );
        for bad in [
            "",
            "topic=",
            "topic=t&partition=-1",
            "topic=t&partition=x",
            "topic=t&count=-1",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        assert_eq!(Question::parse("/api/topic", ""), None);
        assert_eq!(Question::parse("/api/else", ""), None);
    }
}
