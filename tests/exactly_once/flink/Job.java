// Writes the numbers from 0 on with Flink's exactly-once sink, and fails once on the way.
//
// usage: Job BOOTSTRAP TOPIC NAMING COUNT

import java.time.Duration;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.RestartStrategyOptions;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public final class Job {
    public static void main(String[] arguments) throws Exception {
        long count = Long.parseLong(arguments[3]);
        Configuration settings = new Configuration();
        settings.set(RestartStrategyOptions.RESTART_STRATEGY, "fixed-delay");
        settings.set(RestartStrategyOptions.RESTART_STRATEGY_FIXED_DELAY_ATTEMPTS, 20);
        settings.set(RestartStrategyOptions.RESTART_STRATEGY_FIXED_DELAY_DELAY, Duration.ofMillis(500));
        StreamExecutionEnvironment flink = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        flink.enableCheckpointing(500);
        KafkaSink<String> sink = KafkaSink.<String>builder()
                .setBootstrapServers(arguments[0])
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic(arguments[1])
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(arguments[1])
                .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[2]))
                .setProperty("transaction.timeout.ms", "600000")
                .build();
        flink.fromSequence(0, count - 1).map(new SlowAndFailing(count * 7 / 8)).sinkTo(sink);
        flink.execute();
    }

    public static final class SlowAndFailing extends RichMapFunction<Long, String> {
        private static final String HAS_FAILED = "job.has.failed";
        private final long failing;

        SlowAndFailing(long failing) {
            this.failing = failing;
        }

        @Override
        public String map(Long number) throws Exception {
            Thread.sleep(3);
            if (number == failing && System.setProperty(HAS_FAILED, "yes") == null) {
                System.out.println("failing once");
                throw new IllegalStateException("failing once");
            }
            return number.toString();
        }
    }
}
