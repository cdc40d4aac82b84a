package kula.connect;

import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import org.apache.kafka.connect.errors.ConnectException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Follows one token range through any node, until its thread is interrupted or the feed cannot go on. */
final class Follower implements Runnable {
    private static final Logger LOG = LoggerFactory.getLogger(Follower.class);
    private static final long PAUSE_MIN_MS = 100;
    private static final long PAUSE_MAX_MS = 5_000;
    private static final long COMMIT_POLL_MS = 250;
    private static final int COMMIT_POLLS_PER_WARNING = 480;
    /** A node that is cut off from the others still sends marks, so one without progress for this long is left. */
    private static final Duration STALL = Duration.ofSeconds(30);

    private final Settings settings;
    private final FeedClient client;
    private final TokenRange range;
    private final Supplier<Offset> stored;
    private final Outbox outbox;
    private final String name;
    private final Set<URI> distrusted = new HashSet<>();
    private Translator translator;
    private long pauseMs = PAUSE_MIN_MS;

    Follower(Settings settings, FeedClient client, TokenRange range, Supplier<Offset> stored, Outbox outbox) {
        this.settings = settings;
        this.client = client;
        this.range = range;
        this.stored = stored;
        this.outbox = outbox;
        this.name = settings.qualifiedTable() + " " + range;
    }

    @Override
    public void run() {
        try {
            translator = new Translator(settings, range, stored.get());
            for (int node = (range.number() - 1) % settings.urls.size();;) {
                if (attempt(settings.urls.get(node))) {
                    awaitCommit();
                } else {
                    node = (node + 1) % settings.urls.size();
                }
            }
        } catch (InterruptedException stopped) {
            LOG.debug("Stopped following {}", name);
        } catch (RuntimeException | Error e) {
            // A thread that died alone would leave a task that looks healthy.
            outbox.fail(new ConnectException("The feed of " + name + " ended: " + (e instanceof ConnectException ? e.getMessage() : e), e));
        }
    }

    /** Returns true at the first cursor of a new feed, and false, after a pause, if the node has failed. */
    private boolean attempt(URI node) throws InterruptedException {
        long waitMs = 0;
        String why;
        try (EventStream stream = client.open(node, range, translator.offset())) {
            LOG.info("Following {} at {}", name, node);
            distrusted.clear();
            read(node, stream);
            return true;
        } catch (Refusal refusal) {
            if (!refusal.isTransient()) {
                throw refusal;
            }
            waitMs = refusal.retryAfterMs;
            why = refusal.getMessage();
        } catch (IOException e) {
            if (FeedClient.isDistrust(e) && distrusted.add(node) && distrusted.containsAll(settings.urls)) {
                throw new ConnectException("no node's certificate is valid for " + Settings.CA + " and its address: " + e, e);
            }
            why = e.toString();
        }
        waitMs = Math.max(waitMs, pauseMs);
        LOG.warn("The feed of {} at {} broke, and resumes in {} ms: {}", name, node, waitMs, why);
        Thread.sleep(waitMs);
        pauseMs = Math.min(pauseMs * 2, PAUSE_MAX_MS);
        return false;
    }

    private void read(URI node, EventStream stream) throws IOException, InterruptedException {
        boolean isNew = translator.offset().cursor() == null;
        long progressed = System.nanoTime();
        Object completeUntil = null;
        while (true) {
            String line = stream.next();
            Map<String, Object> event = Json.parseObject(line);
            String op = String.valueOf(event.get("op"));
            if (op.equals("error")) {
                throw new Refusal(node, Integer.parseInt(String.valueOf(event.get("status"))), event, 0);
            }
            outbox.put(translator.translate(event), line.length());
            if (op.equals("drop")) {
                throw new ConnectException("the table was dropped. Delete the connector, or its offsets to follow a new table of this name");
            }
            if (!op.equals("mark")) {
                progressed = System.nanoTime();
            } else if (isNew) {
                return;
            } else if (event.get("complete_until") != null && !event.get("complete_until").equals(completeUntil)) {
                completeUntil = event.get("complete_until");
                progressed = System.nanoTime();
                pauseMs = PAUSE_MIN_MS;
            } else if (System.nanoTime() - progressed > STALL.toNanos()) {
                throw new IOException("no progress for " + STALL.toSeconds() + " s: " + event.get("reason"));
            }
        }
    }

    /**
     * Holds the rows back until the first cursor is stored. After a crash without one the feed would begin anew, and a row
     * that was sent before and deleted meanwhile would never get its tombstone.
     */
    private void awaitCommit() throws InterruptedException {
        LOG.info("The rows of {} follow when Connect has committed the first offset (offset.flush.interval.ms)", name);
        for (int polls = 1; stored.get().cursor() == null; polls++) {
            if (polls % COMMIT_POLLS_PER_WARNING == 0) {
                LOG.warn("The first offset of {} is not committed. Do records reach the topic {}.heartbeat?", name, settings.topic);
            }
            Thread.sleep(COMMIT_POLL_MS);
        }
    }
}
