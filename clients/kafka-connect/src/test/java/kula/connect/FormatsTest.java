package kula.connect;

import static kula.connect.Samples.PLAIN;
import static kula.connect.Samples.mark;
import static kula.connect.Samples.upsert;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Debezium's format without a state table, and the size of records. */
class FormatsTest {
    private static final String DEBEZIUM = "record.format=debezium";
    private static final String LARGE = upsert(7).replace("é", "x".repeat(1_100_000));

    private Translator translator;

    /** The offset is one of release 0.3.0. */
    private void start(String... settings) {
        translator = new Translator(new Settings(Samples.properties(settings)), new TokenRange(1, 1), new Offset("c0", false));
    }

    private List<SourceRecord> send(String... events) {
        return Stream.of(events).flatMap(event -> translator.translate(Samples.json(event)).stream()).toList();
    }

    private String failure(String... events) {
        return assertThrows(ConnectException.class, () -> send(events)).getMessage();
    }

    private static Struct member(SourceRecord record, String name) {
        return ((Struct) record.value()).getStruct(name);
    }

    @Test
    void noUpdateLacksItsBeforeAndOnlyATruncateTruncates() {
        start(DEBEZIUM, "truncates=record", "topic.partitions=1");
        List<SourceRecord> records = send(PLAIN, "{'op':'reset'}", upsert(1), upsert(1), "{'op':'truncate'}", "{'op':'drop'}");
        assertEquals(List.of("c", "c", "t"), records.stream().map(record -> ((Struct) record.value()).get("op")).toList());
    }

    @Test
    void theFormatKulaKeepsItsOffsetsAndFollowsARenamedKey() {
        start();
        SourceRecord heartbeat = send(PLAIN, mark("c1"), PLAIN.replace("'name':'id'", "'name':'k'")).get(0);
        assertEquals(Map.of("cursor", "c1", "ranges", 1, "snapshot", false), heartbeat.sourceOffset());
    }

    @Test
    void keysNeverChangeWithinATopic() {
        start(DEBEZIUM);
        assertTrue(failure(PLAIN.replace("'int'", "'timestamp'")).contains("keys would differ"));
        assertTrue(failure(PLAIN, mark("c1"), PLAIN.replace("'name':'id'", "'name':'k'")).contains("keys would differ"));
    }

    @Test
    void aRecordSaysWhenEachValueEnds() {
        start(DEBEZIUM);
        String ttls = "'expiries':{'v':'T'},'element_expiries':{'v':[null,'T']},'marker':true";
        List<SourceRecord> records = send(PLAIN, upsert(1).replace("'timestamp'", ttls + ",'timestamp'"), upsert(1));
        assertEquals("{" + ttls.replace('\'', '"') + "}", member(records.get(0), "source").get("ttls"));
        assertNull(member(records.get(1), "source").get("ttls"));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '`', value = {
        "timestamp|'1969-12-31T23:59:59.999Z'|io.debezium.time.ZonedTimestamp|1969-12-31T23:59:59.999Z",
        "date|'1970-01-03'|io.debezium.time.Date|2", "uuid|''|io.debezium.data.Uuid|null", "decimal|'1.50'||1.50", "varint|''||null",
        "frozen<set<int>>|[1,2]||[1, 2]", "vector<float, 2>|[1,2]||[1.0, 2.0]", "list<frozen<list<int>>>|[[1]]|io.debezium.data.Json|[[1]]",
        "map<int, text>|{'1':'a'}|io.debezium.data.Json|{\"1\":\"a\"}",
    })
    void typesHaveDebeziumsNames(String type, String json, String name, String shown) {
        start(DEBEZIUM);
        Struct row = member(send(PLAIN.replace("text", type), upsert(1).replace("'é'", json)).get(0), "after");
        assertEquals(name, row.schema().field("v").schema().name());
        assertEquals(shown, String.valueOf(row.get("v")));
    }

    @Test
    void aLargeRowNamesItsKeyAndHasWaysOn() {
        start(DEBEZIUM);
        String message = failure(PLAIN, LARGE);
        Stream.of("{\"id\":7} of shop.t", "producer.override.max.request.size", "max.message.bytes", "'trim'")
                .forEach(part -> assertTrue(message.contains(part), message));
        start(DEBEZIUM, "producer.override.max.request.size=2000000");
        assertEquals(1_100_000, member(send(PLAIN, LARGE).get(0), "after").getString("v").length());
        start("large.rows=trim");
        SourceRecord trimmed = send(PLAIN, LARGE).get(0);
        assertEquals("Struct{id=7}", member(trimmed, "after").toString());
        assertEquals("[\"v\"]", trimmed.headers().lastWithName("kula.omitted").value());
    }

    @Test
    void aReleasedConfigurationStillSendsALargeRowAndLogsItsKey() {
        start();
        PrintStream original = System.err;
        ByteArrayOutputStream log = new ByteArrayOutputStream();
        System.setErr(new PrintStream(log));
        try {
            assertEquals(1_100_000, member(send(PLAIN, LARGE).get(0), "after").getString("v").length());
        } finally {
            System.setErr(original);
        }
        assertTrue(log.toString().contains("{\"id\":7} of shop.t"), log.toString());
    }

    @Test
    void aStatedLimitFailsWithTheKeyInTheFormatKulaToo() {
        start("record.max.bytes=1048576");
        assertTrue(failure(PLAIN, LARGE).contains("{\"id\":7} of shop.t"));
    }

    @Test
    void anEarlierRowNeverMakesARecordTooLarge() {
        start(DEBEZIUM, "state.table=a.b");
        assertTrue(failure(PLAIN, upsert(7).replace("é", "x".repeat(600_000))).contains("{\"id\":7}"));
        SourceRecord record = translator.change(Samples.json(upsert(7)), Json.object(Samples.json(LARGE).get("row"))).get(0);
        assertEquals("Struct{id=7}", member(record, "before").toString());
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '`', value = {
        "text|'aé€\\n\\u0001\\\\'", "text|'😀'", "blob|'0xff00ff00'", "double|'-Infinity'", "float|1e-7", "timestamp|'2027-01-01T00:00:00Z'",
        "map<int, text>|{'1':'a'}", "tuple<int, boolean>|[null,false]",
    })
    void theSizeOfARecordIsNeverUnderestimated(String type, String json) {
        for (String format : List.of(DEBEZIUM, "record.format=kula")) {
            start(format);
            String list = "[" + (json + ",").repeat(3000) + json + "]";
            SourceRecord record = send(PLAIN.replace("text", "list<" + type + ">"), upsert(1).replace("'é'", list)).get(0);
            try (JsonConverter converter = new JsonConverter()) {
                converter.configure(Map.of(), false);
                long real = converter.fromConnectData("t", record.valueSchema(), record.value()).length;
                long estimate = RecordSize.ofSchema(record.valueSchema()) + RecordSize.of(record.value());
                assertTrue(real <= estimate && estimate < 2.5 * real, real + " against " + estimate);
            }
        }
    }
}
