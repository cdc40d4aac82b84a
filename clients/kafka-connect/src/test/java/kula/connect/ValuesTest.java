package kula.connect;

import static kula.connect.Samples.json;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Date;
import java.util.List;
import java.util.Map;
import org.apache.kafka.connect.data.ConnectSchema;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.DataException;
import org.junit.jupiter.api.Test;

class ValuesTest {
    private static Object convert(String type, String value) {
        ColumnType parsed = ColumnType.parse(type, json("{'My Type':[{'name':'a','type':'int'},{'name':'b','type':'set<text>'}]}"));
        Object converted = parsed.convert(json("{'v':" + value + "}").get("v"));
        ConnectSchema.validateValue(parsed.schema(), converted);
        return converted;
    }

    @Test
    void scalarsAreNotRounded() {
        assertEquals(Long.MAX_VALUE, convert("bigint", "9223372036854775807"));
        assertEquals(-0.0, convert("double", "-0.0"));
        assertEquals(Float.NEGATIVE_INFINITY, convert("float", "'-Infinity'"));
        assertEquals("1.50", convert("decimal", "'1.50'"));
        assertArrayEquals(new byte[] {-1, 0}, (byte[]) convert("blob", "'0xff00'"));
        assertEquals(1_000_000_001L, convert("time", "'00:00:01.000000001'"));
    }

    @Test
    void timesMayLieOutsideTheCalendar() {
        assertEquals(new Date(-1), convert("timestamp", "'1969-12-31T23:59:59.999Z'"));
        assertEquals(new Date(Long.MIN_VALUE), convert("timestamp", "'-9223372036854775808'"));
        assertEquals(new Date(86_400_000), convert("date", "'1970-01-02'"));
        assertEquals(new Date(Integer.MIN_VALUE * 86_400_000L), convert("date", "'0'"));
    }

    @Test
    void aValueOfNoBytesIsNullExceptInText() {
        assertNull(convert("int", "''"));
        assertEquals("", convert("text", "''"));
    }

    @Test
    void typesNest() {
        assertEquals(List.of(1f, 2.5f), convert("vector<float, 2>", "[1.0,2.5]"));
        assertEquals(Map.of("1", List.of(true)), convert("map<int, frozen<list<boolean>>>", "{'1':[true]}"));
        Struct tuple = (Struct) convert("frozen<tuple<int, frozen<\"My Type\">, text>>", "[null,{'a':4}]");
        assertEquals("Struct{field2=Struct{a=4}}", tuple.toString());
    }

    @Test
    void aCartIsJsonText() {
        assertEquals("{\"milk\":2}", convert("text", "{'milk':2}"));
    }

    @Test
    void jsonKeepsEscapesAndRefusesDamage() {
        Map<String, Object> parsed = Json.parseObject("{\"a\": \"\\n\\\"\\\\\\ud83d\\ude00\", \"b\": [null, {}]}");
        assertEquals("\n\"\\😀", parsed.get("a"));
        assertEquals(parsed, Json.parseObject(Json.write(parsed)));
        for (String damaged : List.of("", "[]", "{'a':1", "{'a':1,}", "{'a':'\\x'}", "{}x", "{'a':" + "[".repeat(100_000))) {
            assertThrows(DataException.class, () -> json(damaged));
        }
    }
}
