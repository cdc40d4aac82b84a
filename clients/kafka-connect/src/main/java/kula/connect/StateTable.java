package kula.connect;

import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import kula.connect.CqlConnection.Page;
import kula.connect.CqlConnection.Statement;
import org.apache.kafka.connect.errors.ConnectException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The state in a table of Kula, read and written at quorum through any node, for as long as that takes. */
final class StateTable implements State, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(StateTable.class);
    private static final String COLUMNS = "(feed text, part text, slot text, entry text, PRIMARY KEY ((feed, part), slot))";
    private static final String PLACE = " WHERE feed = ? AND part = ? AND slot = ?";
    private static final String SPAN = " WHERE feed = ? AND part = ? AND slot >= ? AND slot < ?";
    private static final Statement CLOCK = new Statement("SELECT CAST(toUnixTimestamp(now()) AS text) FROM system.local");
    private static final Duration TIMEOUT = Duration.ofSeconds(30);
    private static final long PAUSE_MIN_MS = 100;
    private static final long PAUSE_MAX_MS = 5_000;

    private final Settings settings;
    private final String table;
    private final String feed;
    private int node;
    /** Null until the first request, and after a failure. */
    private CqlConnection connection;
    private long lastTimestamp;

    StateTable(Settings settings, TokenRange range) {
        this.settings = settings;
        table = '"' + settings.stateTable.replace(".", "\".\"") + '"';
        feed = settings.connector + " " + settings.topic + " " + range;
        node = (range.number() - 1) % settings.stateNodes.size();
    }

    /** Refuses a table that is missing, closed to the role, or has another key. The probe's own place is one that no entry has. */
    void probe(Duration timeout) {
        List<String> failures = new ArrayList<>();
        Place unused = new Place("", "probe");
        for (URI address : settings.stateNodes) {
            try (CqlConnection probing = new CqlConnection(settings, address, timeout)) {
                long now = micros(probing.execute(List.of(CLOCK)));
                probing.execute(List.of(select(SPAN, feed, unused.part(), "", unused.slot()), change(unused, null, now)));
                return;
            } catch (IOException e) {
                failures.add(address.getAuthority() + ": " + e);
            } catch (ConnectException refusal) {
                throw new Settings.Invalid(Settings.STATE_TABLE, advice(refusal));
            }
        }
        throw new Settings.Invalid(Settings.STATE_NODES, "no node can be used: " + String.join("; ", failures));
    }

    @Override
    public Map<Place, String> read(Collection<Place> places) throws InterruptedException {
        Map<Place, String> entries = new HashMap<>();
        for (Page page : execute(places.stream().map(this::selection).toList())) {
            visit(page, entries::put);
        }
        return entries;
    }

    /** The time is the cluster's, because a worker's own clock could go back when the task moves to another worker. */
    @Override
    public long nextTimestamp() throws InterruptedException {
        lastTimestamp = Math.max(lastTimestamp + 1, micros(execute(List.of(CLOCK))));
        return lastTimestamp;
    }

    @Override
    public void write(Map<Place, String> entries, long timestamp) throws InterruptedException {
        execute(entries.entrySet().stream().map(entry -> change(entry.getKey(), entry.getValue(), timestamp)).toList());
    }

    @Override
    public void scan(String part, String from, String to, Visitor visitor) throws InterruptedException {
        visitPages(select(SPAN, feed, part, from, to), visitor);
    }

    @Override
    public void scanAll(Visitor visitor) throws InterruptedException {
        visitPages(select(" WHERE feed = ? ALLOW FILTERING", feed), visitor);
    }

    @Override
    public void close() {
        if (connection != null) {
            connection.close();
            connection = null;
        }
    }

    private Statement select(String condition, Object... values) {
        return new Statement("SELECT part, slot, entry FROM " + table + condition, values);
    }

    private Statement selection(Place place) {
        return select(PLACE, feed, place.part(), place.slot());
    }

    /** The clause {@code USING} overrides the table's {@code default_time_to_live} and {@code timestamps = 'server'}. */
    private Statement change(Place place, String entry, long timestamp) {
        return entry == null
                ? new Statement("DELETE FROM " + table + " USING TIMESTAMP ?" + PLACE, timestamp, feed, place.part(), place.slot())
                : new Statement("UPDATE " + table + " USING TTL 0 AND TIMESTAMP ? SET entry = ?" + PLACE,
                        timestamp, entry, feed, place.part(), place.slot());
    }

    private void visitPages(Statement first, Visitor visitor) throws InterruptedException {
        byte[] pagingState = null;
        do {
            Page page = execute(List.of(new Statement(first.text(), first.values(), pagingState))).get(0);
            visit(page, visitor);
            pagingState = page.pagingState();
        } while (pagingState != null);
    }

    private static void visit(Page page, Visitor visitor) throws InterruptedException {
        for (List<String> row : page.rows()) {
            visitor.visit(new Place(row.get(0), row.get(1)), row.get(2));
        }
    }

    private List<Page> execute(List<Statement> statements) throws InterruptedException {
        if (statements.isEmpty()) {
            return List.of();
        }
        for (long pauseMs = PAUSE_MIN_MS;; pauseMs = Math.min(pauseMs * 2, PAUSE_MAX_MS)) {
            URI address = settings.stateNodes.get(node);
            try {
                connection = connection == null ? new CqlConnection(settings, address, TIMEOUT) : connection;
                return connection.execute(statements);
            } catch (ConnectException refusal) {
                throw new ConnectException(Settings.STATE_TABLE + ": " + advice(refusal), refusal);
            } catch (IOException e) {
                close();
                Thread.sleep(pauseMs);
                LOG.warn("A request for {} at {} failed, and goes to the next node: {}", table, address.getAuthority(), e.toString());
                node = (node + 1) % settings.stateNodes.size();
            }
        }
    }

    private static long micros(List<Page> clock) {
        return Long.parseLong(clock.get(0).rows().get(0).get(0)) * 1000;
    }

    private String advice(ConnectException refusal) {
        return refusal.getMessage() + ". The role needs SELECT and MODIFY on a table made by: CREATE TABLE " + table + " " + COLUMNS;
    }
}
