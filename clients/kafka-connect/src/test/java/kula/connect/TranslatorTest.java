package kula.connect;

import static kula.connect.Samples.CLUSTERED;
import static kula.connect.Samples.PLAIN;
import static kula.connect.Samples.mark;
import static kula.connect.Samples.upsert;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.stream.Stream;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;
import org.junit.jupiter.api.Test;

class TranslatorTest {
    private static final String REPLACE =
            "{'op':'replace','key':{'id':7},'from':{'clustering':{'c':2},'inclusive':true,'position':'02'}}";
    private static final String TRUNCATE = "{'op':'truncate'}";

    private Translator translator;

    private void start(String... settings) {
        translator = new Translator(new Settings(Samples.properties(settings)), new TokenRange(1, 1), new Offset("c0", false));
    }

    private List<SourceRecord> send(String... events) {
        List<SourceRecord> records = Stream.of(events).flatMap(event -> translator.translate(Samples.json(event)).stream()).toList();
        records.stream().filter(record -> record.value() != null).forEach(record -> value(record).validate());
        return records;
    }

    private static Struct value(SourceRecord record) {
        return (Struct) record.value();
    }

    @Test
    void aDeleteIsFollowedByATombstoneOfTheSameKey() {
        start();
        List<SourceRecord> records = send(PLAIN, upsert(7), "{'op':'delete','key':{'id':7}}", "{'op':'unknown'}");
        assertEquals(3, records.size());
        assertEquals("Struct{id=7,v=é}", value(records.get(0)).get("after").toString());
        assertEquals(1700000000000L, value(records.get(0)).getStruct("source").get("ts_ms"));
        assertEquals("d", value(records.get(1)).get("op"));
        assertEquals("Struct{id=7}", value(records.get(1)).get("before").toString());
        assertNull(records.get(2).value());
        assertEquals(records.get(0).key(), records.get(2).key());
    }

    @Test
    void aRecordHasTheCursorOfTheMarkBeforeIt() {
        start();
        List<SourceRecord> records = send(PLAIN, upsert(1), mark("c1"), upsert(2), mark("c2"), upsert(3));
        assertEquals(List.of("c0", "c1", "c1", "c2"), records.stream().map(record -> record.sourceOffset().get("cursor")).toList());
        assertEquals("shop.t.heartbeat", records.get(1).topic());
    }

    @Test
    void rowsAreReadsUntilTheSnapshotEnds() {
        translator = new Translator(new Settings(Samples.properties()), new TokenRange(1, 1), new Offset(null, true));
        List<SourceRecord> records = send(PLAIN, "{'op':'reset'}", "{'op':'mark','cursor':'a','complete_until':null}", upsert(1), mark("b"), upsert(1));
        assertEquals("r", value(records.get(1)).get("op"));
        assertEquals("u", value(records.get(3)).get("op"));
    }

    @Test
    void aNewColumnChangesTheValueAndNotTheKey() {
        start();
        List<SourceRecord> records = send(PLAIN, upsert(1), PLAIN.replace("]}", ",{'name':'n','type':'int','kind':'regular'}]}"), upsert(1));
        assertEquals(records.get(0).key(), records.get(1).key());
        assertNotEquals(records.get(0).valueSchema(), records.get(1).valueSchema());
    }

    @Test
    void clusteringColumnsNeedAChoice() {
        start();
        assertEquals("range.deletes", assertThrows(Settings.Invalid.class, () -> send(CLUSTERED)).setting);
        start("range.deletes=skip");
        assertEquals(List.of(), send(CLUSTERED, REPLACE, "{'op':'replaced'}"));
        start("range.deletes=fail");
        assertTrue(assertThrows(ConnectException.class, () -> send(CLUSTERED, REPLACE)).getMessage().contains("range.deletes"));
    }

    @Test
    void aRangeDeleteSharesTheKafkaPartitionOfItsRows() {
        start("range.deletes=record", "topic.partitions=1000");
        List<SourceRecord> records = send(CLUSTERED, REPLACE, "{'op':'upsert','key':{'id':7,'c':3},'row':{'id':7,'c':3}}");
        assertEquals("rt", value(records.get(0)).get("op"));
        assertEquals("Struct{__partition=Struct{id=7},__from=02}", records.get(0).key().toString());
        assertEquals("Struct{from=Struct{clustering=Struct{c=2},inclusive=true,position=02}}", value(records.get(0)).get("range").toString());
        // CRC-32 of "[7]". Existing topics depend on it.
        assertEquals(List.of(534, 534), records.stream().map(SourceRecord::kafkaPartition).toList());
    }

    @Test
    void staticColumnsHaveTheirOwnTopic() {
        start("range.deletes=skip");
        List<SourceRecord> records = send(CLUSTERED,
                "{'op':'static','key':{'id':1},'row':{'id':1,'s':'a'}}", "{'op':'static','key':{'id':1},'row':{'id':1}}");
        assertEquals("shop.t.static", records.get(0).topic());
        assertEquals("Struct{id=1,s=a}", value(records.get(0)).get("after").toString());
        assertNull(records.get(2).value());
    }

    @Test
    void aTruncateFailsOrReachesEveryKafkaPartition() {
        start();
        assertThrows(ConnectException.class, () -> send(PLAIN, TRUNCATE));
        start("truncates=skip");
        assertEquals(List.of(), send(PLAIN, TRUNCATE));
        start("truncates=record", "range.deletes=skip", "topic.partitions=2");
        assertEquals(List.of("shop.t0", "shop.t1", "shop.t.static0", "shop.t.static1"),
                send(CLUSTERED, TRUNCATE).stream().map(record -> record.topic() + record.kafkaPartition()).toList());
    }
}
