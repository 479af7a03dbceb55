import java.io.FileReader;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * Counts the numbers in `orders` by their remainder, and writes "COUNT NUMBER" to `totals` for each. It has a
 * repartition topic, which it trims, and a compacted changelog.
 */
public class Totals {
    public static void main(String[] arguments) throws Exception {
        Properties properties = new Properties();
        properties.load(new FileReader(arguments[0]));
        properties.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        properties.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("orders")
            .groupBy((key, number) -> "customer-" + Long.parseLong(number) % 17)
            .aggregate(
                () -> "0",
                (key, number, total) -> (Long.parseLong(total.split(" ")[0]) + 1) + " " + number,
                Materialized.as("counts"))
            .toStream()
            .to("totals");
        KafkaStreams streams = new KafkaStreams(builder.build(), properties);
        // By default, Streams stays in its group until its session expires, which would delay the promotion.
        CloseOptions leave = CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(leave)));
        streams.start();
    }
}
