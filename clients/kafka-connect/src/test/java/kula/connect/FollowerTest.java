package kula.connect;

import static kula.connect.Samples.PLAIN;
import static kula.connect.Samples.mark;
import static kula.connect.Samples.upsert;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A follower against two scripted nodes. */
@Timeout(30)
class FollowerTest {
    private record Answer(int status, String body, boolean staysOpen) {}

    private final Queue<Answer> answers = new ConcurrentLinkedQueue<>();
    private final List<String> requests = new CopyOnWriteArrayList<>();
    private final List<HttpServer> nodes = new ArrayList<>();
    private final Outbox outbox = new Outbox();
    private volatile Offset stored = new Offset("c0", false);
    private Thread thread;

    private String node(String name) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            requests.add(name + " " + exchange.getRequestURI().toString().replaceFirst(".*&", ""));
            Answer answer = answers.remove();
            exchange.sendResponseHeaders(answer.status, 0);
            exchange.getResponseBody().write(answer.body.replace('\'', '"').getBytes(StandardCharsets.UTF_8));
            exchange.getResponseBody().flush();
            if (!answer.staysOpen) {
                exchange.close();
            }
        });
        server.start();
        nodes.add(server);
        return "http://127.0.0.1:" + server.getAddress().getPort();
    }

    private void feed(boolean staysOpen, String... events) {
        answers.add(new Answer(200, PLAIN + "\n" + String.join("\n", events) + "\n", staysOpen));
    }

    private void start() throws IOException {
        start(new Settings(Samples.properties("kula.urls=" + node("a") + "," + node("b"))));
    }

    private void start(Settings settings) {
        thread = new Thread(new Follower(settings, new FeedClient(settings, Duration.ofSeconds(2)), new TokenRange(1, 1), () -> stored, outbox));
        thread.start();
    }

    private String drain(List<SourceRecord> records) {
        return assertThrows(ConnectException.class, () -> {
            while (true) {
                records.addAll(outbox.take(100));
            }
        }).getMessage();
    }

    @AfterEach
    void stop() throws InterruptedException {
        thread.interrupt();
        thread.join(1000);
        nodes.forEach(node -> node.stop(0));
        assertFalse(thread.isAlive());
    }

    @Test
    void resumesAtTheNextNodeFromTheLastWholeMarkUntilAGap() throws IOException {
        answers.add(new Answer(200, PLAIN + "\n" + upsert(1) + "\n" + mark("c1") + "\n" + mark("cut"), false));
        answers.add(new Answer(429, "<html>", false));
        feed(false, mark("c2"), "{'op':'error','status':503,'code':'K0301'}");
        feed(true, mark("c3"));
        feed(false, upsert(2), "{'op':'error','status':410,'code':'K0431','detail':'trimmed'}");
        start();
        List<SourceRecord> records = new ArrayList<>();
        String message = drain(records);
        assertTrue(message.contains("K0431: trimmed") && message.contains("delete its offsets"), message);
        assertEquals(List.of("a cursor=c0", "b cursor=c1", "a cursor=c1", "b cursor=c2", "a cursor=c3"), requests);
        assertEquals(2, records.stream().filter(record -> record.topic().equals("shop.t")).count());
    }

    @Test
    void rowsWaitForTheFirstCommit() throws Exception {
        stored = new Offset(null, true);
        feed(true, "{'op':'reset'}", mark("c1"), upsert(1));
        feed(false, upsert(1), "{'op':'drop'}", "{'op':'end'}");
        start();
        assertEquals(List.of("shop.t.heartbeat"), outbox.take(10_000).stream().map(SourceRecord::topic).toList());
        assertEquals(List.of(), outbox.take(600));
        stored = new Offset("c1", true);
        List<SourceRecord> records = new ArrayList<>();
        assertTrue(drain(records).contains("dropped"));
        assertEquals(1, records.size());
        assertEquals(List.of("a snapshot=true", "a cursor=c1"), requests);
    }

    @Test
    void streamsThatBreakInABacklogRepeatNoRecord() throws IOException {
        for (int id = 0; id < 5; id++) {
            feed(false, upsert(id), "{'op':'mark','cursor':'after" + id + "','complete_until':null}", upsert(id + 1), upsert(id + 2));
        }
        feed(false, "{'op':'error','status':409,'code':'K0432','detail':'the key 5 cannot be shown'}");
        start();
        List<SourceRecord> records = new ArrayList<>();
        String message = drain(records);
        assertTrue(message.contains("the key 5") && message.contains("unreadable.rows"), message);
        assertEquals(5, records.stream().filter(record -> record.topic().equals("shop.t")).count());
        assertEquals("b cursor=after4", requests.get(5));
    }

    @Test
    void aFeedThatHasCaughtUpSendsRowsAheadOfTheirMark() throws Exception {
        feed(true, mark("c1"), upsert(1));
        start();
        List<SourceRecord> records = new ArrayList<>();
        while (records.size() < 2) {
            records.addAll(outbox.take(100));
        }
        assertEquals(List.of("shop.t.heartbeat", "shop.t"), records.stream().map(SourceRecord::topic).toList());
    }

    @Test
    void onlyTenStalledMarksInARowLeaveANode() throws IOException {
        String waiting = "{'op':'mark','cursor':'waiting','complete_until':null}\n";
        String stalled = "{'op':'mark','cursor':'stalled','complete_until':null,'stalled':true}\n";
        feed(false, stalled.repeat(9) + waiting.repeat(80) + stalled.repeat(9) + upsert(1), stalled.repeat(11) + mark("unread"));
        feed(false, "{'op':'drop'}");
        start();
        List<SourceRecord> records = new ArrayList<>();
        assertTrue(drain(records).contains("dropped"));
        assertEquals(1, records.stream().filter(record -> record.topic().equals("shop.t")).count());
        assertEquals(List.of("a cursor=c0", "b cursor=stalled"), requests);
    }

    @Test
    void aStateTableInASloppyKeyspaceIsRefusedBeforeTheFeedOpens() throws IOException {
        answers.add(new Answer(503, "", false));
        answers.add(new Answer(200, "{'name':'kv','mode':'slo", false));
        answers.add(new Answer(200, "{'name':'kv','mode':'sloppy'}", false));
        answers.add(new Answer(410, "", false));
        String url = node("a");
        start(new Settings(Samples.properties("kula.urls=" + url, "state.nodes=" + url.replace("http://", ""),
                "record.format=debezium", "state.table=kv.sent")));
        String message = drain(new ArrayList<>());
        assertTrue(message.contains("state.table: the keyspace kv is sloppy"), message);
        assertEquals(Collections.nCopies(3, "a /v1/keyspaces/kv"), requests);
    }

    @Test
    void aRefusedLoginIsNotRetried() throws IOException {
        answers.add(new Answer(401, "{'code':'K0601','detail':'wrong password','hint':'check it'}", false));
        start();
        assertTrue(drain(new ArrayList<>()).endsWith("401 K0601: wrong password. Next: check it"));
    }

    @Test
    void readsNoFurtherThanTheOutboxHolds() throws Exception {
        feed(true, (upsert(1) + "\n").repeat(3000) + mark("c1"));
        start();
        Thread.sleep(1000);
        assertTrue(outbox.take(5000).size() <= 2048);
    }
}
