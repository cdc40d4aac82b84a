package kula.connect;

import static kula.connect.Samples.CLUSTERED;
import static kula.connect.Samples.PLAIN;
import static kula.connect.Samples.mark;
import static kula.connect.Samples.upsert;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import kula.connect.Delivery.Event;
import kula.connect.State.Place;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

/** A mirror between a model of the feed and a consumer that knows only Debezium's {@code r}, {@code c}, {@code u} and {@code d}. */
class MirrorTest {
    private static final class Crash extends RuntimeException {}

    private record Key(int id, int c) {}

    /** The value of {@link Key#c} for the static columns. */
    private static final int STATIC = -1;
    private static final int WIDTH = 12;
    private static final String RESET = "{'op':'reset'}";
    private static final String DELETE = "{'op':'delete','key':{'id':1}}";
    private static final String REPLACED = "{'op':'replaced'}";
    private static final Settings SETTINGS = new Settings(Samples.properties("record.format=debezium", "state.table=shop.sent"));

    private final Random random = new Random(0);
    private final Map<Key, String> table = new HashMap<>();
    /** As in the real feed, a logged write gives the rows as they are when it is read. A cursor is an index into this list. */
    private final List<Supplier<List<String>>> log = new ArrayList<>();
    private final MemoryState state = new MemoryState(this::beforeWrite);
    private final List<Struct> topic = new ArrayList<>();
    /** What happens while the task is frozen before its next write to the state, or null. */
    private Executable whileFrozen;
    private boolean crashesAfterSending;
    private double crashChance;
    private String positionPrefix = "";
    private Offset committed = new Offset(null, true);
    private Translator translator;
    private Mirror mirror;

    static IntStream seeds() {
        return IntStream.range(0, 16);
    }

    @ParameterizedTest
    @MethodSource("seeds")
    void everyRecordContinuesTheLastOfItsKeyAlthoughStreamsBreak(int seed) throws InterruptedException {
        live(seed, 0);
        Map<Key, Struct> rows = new HashMap<>();
        for (Struct record : topic) {
            Struct before = rows.put(key(record), record.getStruct("after"));
            assertEquals(before, record.get("before"));
            assertEquals(before == null ? "c" : record.get("after") == null ? "d" : "u", record.get("op"));
        }
    }

    @ParameterizedTest
    @MethodSource("seeds")
    void crashesAtAnyStepLoseNoChange(int seed) throws InterruptedException {
        live(seed, 0.1);
        Map<Key, Object> firstOps = new HashMap<>();
        topic.forEach(record -> firstOps.putIfAbsent(key(record), record.get("op")));
        assertEquals(List.of(), firstOps.values().stream().filter("u"::equals).toList());
    }

    @Test
    void aWideDeleteIsOneDeleteForEachRow() throws InterruptedException {
        start(CLUSTERED, RESET, mark("0"));
        IntStream.range(0, 1200).forEach(c -> table.put(new Key(1, c), "v"));
        send(table.keySet().stream().map(this::event).toArray(String[]::new));
        topic.clear();
        send("{'op':'replace','key':{'id':1}}", REPLACED, "{'op':'replace','key':{'id':1}}", REPLACED);
        assertEquals("d".repeat(1200), ops());
    }

    @Test
    void aNewSnapshotDeletesWhatAGapHasHidden() throws InterruptedException {
        start(PLAIN, RESET, mark("0"), upsert(1), upsert(2));
        committed = new Offset(null, true);
        start(PLAIN, RESET, upsert(2));
        assertEquals("ccddr", ops());
    }

    @Test
    void unreadableRowsOutlastAReplacement() throws InterruptedException {
        start(CLUSTERED, RESET, mark("0"));
        IntStream.range(0, 3).forEach(c -> table.put(new Key(1, c), "v"));
        send(table.keySet().stream().map(this::event).toArray(String[]::new));
        send("{'op':'replace','key':{'id':1}}", "{'op':'unreadable','key':{'id':1,'c':0},'position':'0000'}",
                "{'op':'unreadable','key':{'id':1},'from':{'position':'0002'}}", REPLACED);
        send("{'op':'unreadable','tokens':[1,2]}");
        assertEquals("cccd", ops());
        assertEquals(new Key(1, 1), key(topic.get(3)));
    }

    @Test
    void aColumnMayReturnWithAnotherType() throws InterruptedException {
        start(PLAIN, RESET, mark("0"), upsert(1), PLAIN.replace("text", "int"), upsert(1).replace("'é'", "5"));
        assertEquals("Struct{id=1}", topic.get(1).get("before").toString());
    }

    @Test
    void aStateThatIsBehindTheTopicIsRefused() throws InterruptedException {
        start(PLAIN, RESET, mark("0"));
        Map<Place, String> backup = Map.copyOf(state.entries);
        send(upsert(1), mark("1"));
        state.entries.clear();
        state.entries.putAll(backup);
        assertTrue(assertThrows(ConnectException.class, () -> send(mark("2"))).getMessage().contains("emptied or restored"));
        committed = new Offset("c", false);
        assertTrue(assertThrows(ConnectException.class, () -> start(PLAIN)).getMessage().contains("ran without it"));
    }

    @ParameterizedTest
    @ValueSource(strings = {DELETE, "{'op':'truncate'}", RESET})
    void aTaskThatWakesForgetsNoRowOfItsSuccessor(String removal) throws InterruptedException {
        start(PLAIN, RESET, mark("0"), upsert(1));
        whileFrozen = () -> start(PLAIN, removal, mark("1"), upsert(1));
        send(removal);
        send(removal);
        assertEquals("cddcd", ops());
    }

    @Test
    void aTaskThatWakesForgetsNoRowOfASuccessorThatCrashed() throws InterruptedException {
        start(PLAIN, RESET, mark("0"), upsert(1));
        whileFrozen = () -> {
            crashesAfterSending = true;
            assertThrows(Crash.class, () -> start(PLAIN, upsert(1)));
            crashesAfterSending = false;
        };
        send(DELETE);
        start(PLAIN, DELETE);
        assertEquals("cdud", ops());
    }

    @Test
    void aTaskThatWakesDoesNotMakeTheStateLookRestored() throws InterruptedException {
        start(PLAIN, RESET, mark("0"), upsert(1));
        whileFrozen = () -> start(PLAIN, mark("1"), upsert(2), mark("2"));
        send(mark("1"));
        send(mark("3"));
        assertEquals(3, translator.offset().stateVersion());
    }

    /** A worker with transactions keeps the records of one in a map, and acknowledges each key of that map. */
    @Test
    void noTwoRecordsAreEqual() throws InterruptedException {
        start();
        List<SourceRecord> sent = new ArrayList<>();
        mirror = new Mirror(translator, state, (records, chars) -> sent.addAll(records));
        send(PLAIN, upsert(1), DELETE, upsert(1), DELETE);
        assertEquals(6, sent.stream().distinct().count());
    }

    @Test
    void theStateKeepsItsBytes() throws InterruptedException {
        start(PLAIN, RESET, mark("0"), upsert(7));
        String entry = "{\"1\":[\"8fa3c7aec193bbbb0050ba5be8cb9de8\",false,{\"id\":7},null,{\"v text\":\"é\"}]}";
        assertEquals(Map.of(new Place("", "version"), "1", new Place("589ffd3acf522ae81192579f297589e9", ""), entry), state.entries);
    }

    private void live(int seed, double chance) throws InterruptedException {
        random.setSeed(seed);
        positionPrefix = "a".repeat(seed % 4 == 0 ? 1020 + seed / 2 : 0);
        start(CLUSTERED, RESET, mark("0"));
        committed = translator.offset();
        for (int round = 1; round <= 24; round++) {
            IntStream.range(0, 6).forEach(count -> write());
            boolean isCalm = round % 4 == 0;
            crashChance = isCalm ? 0 : chance;
            try {
                follow(!isCalm && random.nextBoolean());
            } catch (Crash crash) {
                start();
            }
            if (isCalm) {
                Map<Key, String> copy = new HashMap<>();
                topic.forEach(record -> copy.compute(key(record),
                        (key, old) -> record.get("after") == null ? null : record.getStruct("after").getString(key.c == STATIC ? "s" : "v")));
                assertEquals(table, copy);
                assertEquals(table.size() + 1, state.entries.size());
            }
        }
    }

    private void write() {
        Key key = new Key(random.nextInt(2), random.nextInt(STATIC, WIDTH));
        int kind = random.nextInt(40);
        if (kind == 0) {
            table.clear();
            log.add(() -> List.of("{'op':'truncate'}"));
        } else if (kind < 7) {
            int from = Math.max(key.c, 0);
            int to = random.nextInt(from, WIDTH) + 1;
            int cut = random.nextInt(from, to);
            table.keySet().removeIf(row -> row.id == key.id && from <= row.c && row.c < to && random.nextInt(4) > 0);
            log.add(() -> replacement(key.id, from, cut));
            log.add(() -> replacement(key.id, cut, to));
        } else {
            table.compute(key, (same, old) -> kind < 14 ? null : "v" + log.size());
            log.add(() -> List.of(event(key)));
        }
    }

    private void follow(boolean breaks) throws InterruptedException {
        List<String> events = new ArrayList<>(List.of(CLUSTERED));
        for (int next = Integer.parseInt(translator.offset().cursor()); next < log.size();) {
            events.addAll(log.get(next++).get());
            if (random.nextInt(4) == 0) {
                events.add(mark(String.valueOf(next)));
            }
        }
        int end = breaks ? random.nextInt(events.size()) : events.size();
        for (int from = 0, to; from < end; from = to) {
            to = random.nextInt(from, end) + 1;
            send(events.subList(from, to).toArray(String[]::new));
        }
    }

    private List<String> replacement(int id, int from, int to) {
        List<String> events = new ArrayList<>(List.of("{'op':'replace','key':{'id':" + id + "}"
                + (from == 0 ? "" : ",'from':{" + position(from) + "}") + (to == WIDTH ? "" : ",'to':{" + position(to) + "}") + "}"));
        IntStream.range(from, to).mapToObj(c -> new Key(id, c)).filter(table::containsKey).map(this::event).forEach(events::add);
        events.add(REPLACED);
        return events;
    }

    private String event(Key key) {
        String value = table.get(key);
        if (key.c == STATIC) {
            return "{'op':'static','key':{'id':" + key.id + "},'row':{'id':" + key.id + (value == null ? "" : ",'s':'" + value + "'") + "}}";
        }
        String columns = "'id':" + key.id + ",'c':" + key.c;
        return "{'key':{" + columns + "}," + position(key.c)
                + (value == null ? ",'op':'delete'}" : ",'op':'upsert','row':{" + columns + ",'v':'" + value + "'}}");
    }

    private String position(int c) {
        return "'position':'" + positionPrefix + String.format("%04x'", c);
    }

    private void start(String... events) throws InterruptedException {
        translator = new Translator(SETTINGS, new TokenRange(1, 1), committed);
        mirror = new Mirror(translator, state, (records, chars) -> records.forEach(this::produce));
        send(events);
    }

    private void send(String... events) throws InterruptedException {
        mirror.deliver(Stream.of(events).map(event -> Event.parse(event.replace('\'', '"'))).toList());
    }

    private void produce(SourceRecord record) {
        maybeCrash();
        if (record.value() instanceof Struct value && !record.topic().endsWith(".heartbeat")) {
            value.validate();
            topic.add(value);
            if (crashesAfterSending) {
                throw new Crash();
            }
        }
        Map<String, ?> offset = record.sourceOffset();
        if (offset.containsKey("cursor") && random.nextBoolean()) {
            committed = new Offset((String) offset.get("cursor"), false, (String) offset.get("key"), (Long) offset.get("state"));
        }
    }

    private void beforeWrite() {
        maybeCrash();
        Executable successor = whileFrozen;
        whileFrozen = null;
        if (successor != null) {
            assertDoesNotThrow(successor);
        }
    }

    private void maybeCrash() {
        if (random.nextDouble() < crashChance) {
            throw new Crash();
        }
    }

    private String ops() {
        return String.join("", topic.stream().map(record -> record.getString("op")).toList());
    }

    private static Key key(Struct record) {
        Struct row = record.getStruct(record.get("after") == null ? "before" : "after");
        return new Key(row.getInt32("id"), row.schema().field("c") == null ? STATIC : row.getInt32("c"));
    }
}
