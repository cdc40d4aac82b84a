package kula.connect;

import java.util.Arrays;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import kula.connect.State.Place;
import org.apache.kafka.connect.errors.ConnectException;

/**
 * An entry of the state: a row, or a partition's static columns, as the topic has it. Existing state tables depend on the text and
 * the place of an entry.
 *
 * @param keyForm the {@link Table#keyForm} under which the row was sent
 * @param position null without clustering columns
 * @param cells the values outside the key, by column name and type; null until Kafka has acknowledged the row
 */
record SentRow(String keyForm, boolean isStatic, Map<String, Object> key, String position, Map<String, Object> cells) {
    private static final String FORMAT = "1";
    /** A position can be longer than a clustering key may be, so a slot has its beginning and a digest. */
    private static final int PREFIX_CHARS = 1024;
    /** The slot of the static columns, which sorts after the hexadecimal digits of every position. */
    private static final String STATIC = "static";

    /** The positions that a {@code replace} event covers. */
    record Span(String from, String to) {
        static Span of(Map<String, Object> event) {
            return new Span(bound(event.get("from"), ""), bound(event.get("to"), STATIC));
        }

        private static String bound(Object bound, String open) {
            return bound == null ? open : (String) Json.object(bound).get("position");
        }

        String firstSlot() {
            return prefix(from);
        }

        String endSlot() {
            return to.length() > PREFIX_CHARS ? prefix(to) + STATIC : to;
        }

        boolean covers(SentRow row) {
            return from.compareTo(row.position) <= 0 && row.position.compareTo(to) < 0;
        }
    }

    static Place place(Map<String, Object> event, Table table) {
        String position = (String) event.getOrDefault("position", "");
        String slot = position.length() > PREFIX_CHARS ? prefix(position) + Json.digest(position) : position;
        return new Place(Json.digest(table.partitionValues(event)), Table.isStatic(event) ? STATIC : slot);
    }

    static SentRow of(Map<String, Object> event, Table table) {
        Map<String, Object> key = Json.object(event.get("key"));
        Map<String, Object> cells = new LinkedHashMap<>();
        Json.object(event.get("row")).forEach((name, value) -> {
            if (!key.containsKey(name)) {
                cells.put(name + " " + table.cqlTypes.get(name), value);
            }
        });
        return new SentRow(table.keyForm, Table.isStatic(event), key, (String) event.get("position"), cells);
    }

    static SentRow parse(String entry) {
        if (!(Json.parseObject(entry).get(FORMAT) instanceof List<?> parts)) {
            throw new ConnectException(Settings.STATE_TABLE + " has an entry of a later version of the connector");
        }
        Map<String, Object> cells = parts.get(4) == null ? null : Json.object(parts.get(4));
        return new SentRow((String) parts.get(0), (Boolean) parts.get(1), Json.object(parts.get(2)), (String) parts.get(3), cells);
    }

    String write() {
        return Json.write(Map.of(FORMAT, Arrays.asList(keyForm, isStatic, key, position, cells)));
    }

    SentRow withoutRow() {
        return new SentRow(keyForm, isStatic, key, position, null);
    }

    /** The row with the columns that the table still has, or null if Kafka may never have got it. */
    Map<String, Object> row(Table table) {
        if (cells == null) {
            return null;
        }
        Map<String, Object> row = new HashMap<>(key);
        table.cqlTypes.forEach((name, type) -> row.putIfAbsent(name, cells.get(name + " " + type)));
        return row;
    }

    /** The event that would remove this row. */
    Map<String, Object> removal(Table table) {
        table.checkKeyForm(keyForm);
        Map<String, Object> event = new HashMap<>(Map.of("op", isStatic ? "static" : "delete", "key", key, "row", key));
        event.put("position", position);
        return event;
    }

    private static String prefix(String position) {
        return position.substring(0, Math.min(position.length(), PREFIX_CHARS));
    }
}
