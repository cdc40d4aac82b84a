package kula.connect;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.kafka.connect.storage.OffsetStorageReader;

/** Follows some token ranges of a table, each in a thread of its own. */
public final class KulaSourceTask extends SourceTask {
    /** The numbers of the task's ranges, with commas. */
    static final String RANGES = "task.ranges";
    private static final long POLL_MS = 250;

    private final Outbox outbox = new Outbox();
    private final List<Thread> threads = new CopyOnWriteArrayList<>();

    @Override
    public String version() {
        return KulaSourceConnector.VERSION;
    }

    @Override
    public void start(Map<String, String> properties) {
        Settings settings = new Settings(properties);
        OffsetStorageReader offsets = context.offsetStorageReader();
        Offset.checkDivision(offsets, settings);
        FeedClient client = new FeedClient(settings, FeedClient.SILENCE);
        for (String number : properties.get(RANGES).split(",")) {
            TokenRange range = new TokenRange(Integer.parseInt(number), settings.tokenRanges);
            Follower follower = new Follower(settings, client, range, () -> Offset.stored(offsets, settings, range), outbox);
            Thread thread = new Thread(follower, "kula-" + settings.qualifiedTable() + "-" + number);
            thread.setDaemon(true);
            threads.add(thread);
            thread.start();
        }
    }

    @Override
    public List<SourceRecord> poll() throws InterruptedException {
        List<SourceRecord> records = outbox.take(POLL_MS);
        return records.isEmpty() ? null : records;
    }

    @Override
    public void commitRecord(SourceRecord record, RecordMetadata metadata) {
        outbox.acknowledge(record);
    }

    @Override
    public void stop() {
        threads.forEach(Thread::interrupt);
    }
}
