package kula.connect;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.common.config.ConfigValue;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.storage.OffsetStorageReader;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class ConnectorTest {
    @Test
    void rangesCoverTheRingOnce() {
        for (int count = 1; count <= Settings.TOKEN_RANGES_MAX; count++) {
            assertEquals(Long.MIN_VALUE, new TokenRange(1, count).first());
            assertEquals(Long.MAX_VALUE, new TokenRange(count, count).last());
            for (int number = 1; number < count; number++) {
                TokenRange range = new TokenRange(number, count);
                assertTrue(range.first() < range.last());
                assertEquals(range.last() + 1, new TokenRange(number + 1, count).first());
            }
        }
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', value = {"1|1,2,3", "2|1,3 2", "5|1 2 3"})
    void anyNumberOfTasksFollowsAllRanges(int tasks, String expected) {
        KulaSourceConnector connector = new KulaSourceConnector();
        connector.start(Samples.properties("token.ranges=3"));
        assertEquals(List.of(expected.split(" ")), connector.taskConfigs(tasks).stream().map(task -> task.get("task.ranges")).toList());
    }

    @Test
    void offsetsOfAnotherDivisionAreRefused() {
        OffsetStorageReader reader = new OffsetStorageReader() {
            @Override
            public <T> Map<String, Object> offset(Map<String, T> partition) {
                return "4".equals(partition.get("range")) ? Map.of("ranges", 4L, "cursor", "c") : null;
            }

            @Override
            public <T> Map<Map<String, T>, Map<String, Object>> offsets(Collection<Map<String, T>> partitions) {
                return partitions.stream().filter(partition -> offset(partition) != null)
                        .collect(Collectors.toMap(partition -> partition, this::offset));
            }
        };
        Offset.checkDivision(reader, new Settings(Samples.properties("token.ranges=4")));
        assertThrows(ConnectException.class, () -> Offset.checkDivision(reader, new Settings(Samples.properties("token.ranges=2"))));
    }

    /** Each is refused before a node is asked. */
    @ParameterizedTest
    @CsvSource({
        "kula.urls=,kula.urls", "kula.urls=127.0.0.1:7080,kula.urls", "kula.urls=http://me:secret@127.0.0.1,kula.urls",
        "kula.table=orders,kula.table", "kula.user=app,kula.password", "kula.ca.file=ca.crt,kula.urls",
        "token.ranges=65,token.ranges", "range.deletes=tombstones,range.deletes", "truncates=record,topic.partitions",
        "topic=a b,topic", "topic.partitions=0,topic.partitions",
        "record.format=avro,record.format", "state.table=a.b,record.format", "state.nodes=me:secret@127.0.0.1:9042,state.nodes",
        "state.nodes=127.0.0.1,state.nodes", "large.rows=drop,large.rows", "record.format=debezium;range.deletes=record,range.deletes",
        "record.format=debezium;truncates=record;topic.partitions=3,truncates",
        "record.format=debezium;truncates=record;topic.partitions=1;token.ranges=2,truncates",
        "record.format=debezium;state.table=a.b c,state.table", "record.format=debezium;state.table=shop.t,state.table",
        "record.format=debezium;state.table=a.b;snapshot=false,snapshot", "record.format=debezium;state.table=a.b;truncates=fail,truncates",
    })
    void validationNamesTheBadSetting(String pairs, String setting) {
        List<ConfigValue> refused = new KulaSourceConnector().validate(Samples.properties(pairs.split(";"))).configValues().stream()
                .filter(value -> !value.errorMessages().isEmpty()).toList();
        assertEquals(List.of(setting), refused.stream().map(ConfigValue::name).toList());
        assertFalse(refused.get(0).errorMessages().toString().contains("secret"));
    }
}
