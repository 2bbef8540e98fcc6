package highwater;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.LogTruncationException;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Kafka's own client for {@code chaos}: writes or reads until its input is closed. Arguments and
 * lines are those of chaos_client.py; on Linux {@code System.nanoTime} is the clock that it names.
 */
public final class Chaos {
  private static final int TICK_MS = 50;
  private static final int KEYS = 100;

  /** No value of a record that anybody sends. */
  private static final String NOBODYS = Long.toUnsignedString(-1);

  private final List<String> arguments;
  private final List<TopicPartition> partitions = new ArrayList<>();
  private final Map<String, Object> config = new HashMap<>();
  private final CompletableFuture<Void> over = CompletableFuture.runAsync(Chaos::readInput);

  private Chaos(List<String> arguments) {
    this.arguments = arguments;
    for (String name : option("--partitions").split(",")) {
      String[] parts = name.split("/");
      partitions.add(new TopicPartition(parts[0], Integer.parseInt(parts[1])));
    }
    config.put("bootstrap.servers", option("--bootstrap"));
    config.put("request.timeout.ms", 10_000);
  }

  public static void main(String[] arguments) throws InterruptedException {
    Chaos chaos = new Chaos(List.of(arguments));
    switch (arguments[0]) {
      case "produce" -> chaos.produce();
      case "consume" -> chaos.consume();
      default -> throw new IllegalArgumentException(arguments[0]);
    }
  }

  private static void readInput() {
    try {
      System.in.readAllBytes();
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  private String option(String flag) {
    return arguments.get(arguments.indexOf(flag) + 1);
  }

  private static synchronized void say(String what, String rest) {
    System.out.println(what + " " + System.nanoTime() + " " + rest);
  }

  private void produce() throws InterruptedException {
    long value = Long.parseLong(option("--first-value"));
    int bytes = Integer.parseInt(option("--record-bytes"));
    double perTick = Integer.parseInt(option("--rate")) * TICK_MS / 1_000.0;
    Random chance = new Random(value);
    try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      double owed = 0;
      while (!over.isDone()) {
        Thread.sleep(TICK_MS);
        int place = chance.nextInt(partitions.size());
        for (owed += perTick; owed >= 1; owed--) {
          send(producer, place, value++, bytes);
        }
      }
    }
  }

  private void send(KafkaProducer<String, String> producer, int place, long value, int bytes) {
    TopicPartition to = partitions.get(place);
    String word = value + ":";
    String text = word.repeat(bytes / word.length() + 1).substring(0, Math.max(bytes, word.length()));
    say("S", place + " " + value);
    producer.send(
        new ProducerRecord<>(to.topic(), to.partition(), Long.toString(value % KEYS), text),
        (told, error) -> {
          if (error == null && told.hasOffset()) {
            say("A", place + " " + value + " " + told.offset());
          } else {
            System.err.println(value + ": " + error);
            say("U", Long.toString(value));
          }
        });
  }

  private void consume() {
    // So that it throws at a truncation, and does not go back by itself.
    config.put("auto.offset.reset", "none");
    long[] positions = new long[partitions.size()];
    try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      consumer.assign(partitions);
      partitions.forEach(partition -> consumer.seek(partition, 0));
      while (!over.isDone()) {
        try {
          poll(consumer, positions);
        } catch (OffsetOutOfRangeException error) {
          if (error instanceof LogTruncationException || !arguments.contains("--retention")) {
            throw error;
          }
          consumer.seekToBeginning(error.partitions());
        }
      }
    }
  }

  private void poll(KafkaConsumer<String, String> consumer, long[] positions) {
    var polled = consumer.poll(Duration.ofMillis(100));
    for (TopicPartition partition : polled.partitions()) {
      int place = partitions.indexOf(partition);
      StringBuilder line = new StringBuilder(place + " " + positions[place]);
      for (var record : polled.records(partition)) {
        line.append(' ').append(record.offset()).append(':').append(valueOf(record.value()));
        positions[place] = record.offset() + 1;
      }
      say("R", line.toString());
    }
  }

  private static String valueOf(String text) {
    String[] parts = String.valueOf(text).split(":", 2);
    return parts.length == 2 && text.startsWith(parts[1]) ? parts[0] : NOBODYS;
  }
}
