package kula.connect;

import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import kula.connect.Delivery.Event;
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
    /**
     * A node that is cut off from the others still sends marks, so it is left after this many in a row that are {@code stalled}.
     * A time limit would also leave a node that repeats a slow read with more time, and the next node would begin that read anew.
     */
    private static final int STALLED_MARKS_MAX = 10;
    /** Events wait for their mark up to this size, which is many times what a node sends between two marks. */
    private static final int BATCH_CHARS_MAX = 8 << 20;
    private static final Set<String> BATCH_ENDS = Set.of("mark", "error", "drop");
    /** In a feed that has caught up, a pause of this length sends the events ahead of their mark. */
    private static final Duration LINGER = Duration.ofMillis(5);

    private final Settings settings;
    private final FeedClient client;
    private final TokenRange range;
    private final Supplier<Offset> stored;
    private final Outbox outbox;
    private final String name;
    private final Set<URI> distrusted = new HashSet<>();
    private Translator translator;
    private Delivery delivery;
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
        try (StateTable state = settings.stateTable == null ? null : new StateTable(settings, range)) {
            translator = new Translator(settings, range, stored.get());
            delivery = state == null ? this::deliverDirectly : new Mirror(translator, state, outbox::putAndAwait);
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
        int stalledMarks = 0;
        Object completeUntil = null;
        boolean isCaughtUp = false;
        while (true) {
            List<Event> batch = nextBatch(node, stream, isCaughtUp);
            delivery.deliver(batch);
            Event last = batch.get(batch.size() - 1);
            Map<String, Object> event = last.members();
            switch (last.op()) {
                case "error" -> throw refusal(node, last);
                case "drop" -> throw new ConnectException(
                        "the table was dropped. Delete the connector, or its offsets to follow a new table of this name");
                case "mark" -> {
                    if (isNew) {
                        return;
                    }
                    isCaughtUp = event.get("complete_until") != null && !event.get("complete_until").equals(completeUntil);
                    completeUntil = isCaughtUp ? event.get("complete_until") : completeUntil;
                    if (isCaughtUp || batch.stream().anyMatch(other -> other.members().containsKey("key"))) {
                        stalledMarks = 0;
                        pauseMs = PAUSE_MIN_MS;
                    } else if (!Boolean.TRUE.equals(event.get("stalled"))) {
                        stalledMarks = 0;
                    } else if (++stalledMarks == STALLED_MARKS_MAX) {
                        throw new IOException("the feed is stalled: " + event.get("reason"));
                    }
                }
                default -> stalledMarks = 0;
            }
        }
    }

    /**
     * Reads up to the next mark without waiting for Connect. A node or a proxy may cut the stream while a slow worker takes the
     * batch, and the feed then resumes after it. A batch that breaks before its mark is dropped, since its events come again.
     */
    private static List<Event> nextBatch(URI node, EventStream stream, boolean isCaughtUp) throws IOException, InterruptedException {
        List<Event> batch = new ArrayList<>();
        for (long chars = 0;;) {
            Event event = Event.parse(stream.next());
            if (event.op().equals("error") && refusal(node, event).isTransient()) {
                throw refusal(node, event);
            }
            batch.add(event);
            chars += event.chars();
            if (BATCH_ENDS.contains(event.op()) || chars >= BATCH_CHARS_MAX || (isCaughtUp && stream.isSilentFor(LINGER))) {
                return batch;
            }
        }
    }

    private static Refusal refusal(URI node, Event error) {
        return new Refusal(node, Integer.parseInt(String.valueOf(error.members().get("status"))), error.members(), 0);
    }

    private void deliverDirectly(List<Event> events) throws InterruptedException {
        for (Event event : events) {
            outbox.put(translator.translate(event.members()), event.chars());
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
