import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Kafka's own consumer on all partitions of a topic, to which records come at a fixed rate: for polls.py.
 *
 * <p>Each line of input, {@code BOOTSTRAP TOPIC PARTITIONS RATE SECONDS}, is a run, so that one process stays warm
 * through all. It says a line when a second of warm-up is over, and then the p50 and p99 in milliseconds from when a
 * record was due until it was read.
 */
public record Polls(String bootstrap, String topic, int partitions, int rate, int seconds) {
    private static final int RECORD_BYTES = 1_024;
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    public static void main(String[] arguments) {
        var words = new Scanner(System.in);
        while (words.hasNext()) {
            new Polls(words.next(), words.next(), words.nextInt(), words.nextInt(), words.nextInt()).run();
        }
    }

    private void run() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", 0);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
                var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            List<TopicPartition> all = IntStream.range(0, partitions).mapToObj(it -> new TopicPartition(topic, it)).toList();
            consumer.assign(all);
            consumer.seekToEnd(all);
            all.forEach(consumer::position);
            producer.partitionsFor(topic);
            var sent = CompletableFuture.runAsync(() -> send(producer));
            long[] waits = read(consumer);
            sent.join();
            Arrays.sort(waits);
            System.out.println(waits[waits.length / 2] / 1e6 + " " + waits[waits.length * 99 / 100] / 1e6);
        }
    }

    /** Records of the warm-up have numbers below 0. */
    private void send(KafkaProducer<byte[], byte[]> producer) {
        long begun = System.nanoTime();
        for (int number = -rate; number < rate * seconds; number++) {
            long due = begun + (rate + number) * 1_000_000_000L / rate;
            while (System.nanoTime() - due < 0) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            if (number == 0) {
                System.out.println("warm");
            }
            byte[] value = ByteBuffer.allocate(RECORD_BYTES).putInt(number).putLong(due).array();
            producer.send(new ProducerRecord<>(topic, Math.floorMod(number, partitions), null, value));
        }
    }

    private long[] read(KafkaConsumer<byte[], byte[]> consumer) {
        long[] waits = new long[rate * seconds];
        for (int left = waits.length; left > 0; ) {
            var records = consumer.poll(PATIENCE);
            if (records.isEmpty()) {
                throw new IllegalStateException(left + " records have not come");
            }
            for (var record : records) {
                var value = ByteBuffer.wrap(record.value());
                int number = value.getInt();
                if (number >= 0) {
                    waits[number] = System.nanoTime() - value.getLong();
                    left--;
                }
            }
        }
        return waits;
    }
}
