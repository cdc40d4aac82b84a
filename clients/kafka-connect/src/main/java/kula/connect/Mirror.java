package kula.connect;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import kula.connect.State.Place;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * Remembers the rows that the topic has, so that a record gets its {@code before}, and a removal that names no rows becomes deletes.
 *
 * <p>The order of {@link #commit} keeps two invariants through any crash. The state has every key that the topic may have, so no
 * delete is missed. The state has no row that Kafka has not acknowledged, so a row's {@code c} may repeat but is not skipped.
 * A mark moves the offset only after a commit, so the feed repeats whatever a crash has left half done.
 *
 * <p>A frozen task may write long after Connect has replaced it. So a removal takes its timestamp before Kafka has the delete, and a
 * row takes its own after Kafka has the row: a removal then loses to every row that follows it in the topic.
 */
final class Mirror implements Delivery {
    interface Topic {
        /** Returns once Kafka has the records. */
        void send(List<SourceRecord> records, int chars) throws InterruptedException;
    }

    /** The bounds of one commit. */
    private static final int RECORDS_MAX = 1000;
    private static final int CHARS_MAX = 4 << 20;
    /** The place of a number that grows with the state. Offsets have it too, which shows a state that was emptied or restored. */
    private static final Place VERSION = new Place("", "version");

    private final Translator translator;
    private final State state;
    private final Topic topic;

    /** What the next commit writes and sends. A null in {@code changed} is a deleted row. */
    private final Map<Place, String> announced = new HashMap<>();
    private final List<SourceRecord> records = new ArrayList<>();
    private final Map<Place, String> changed = new HashMap<>();
    private int chars;
    private boolean hasChangedSinceMark = true;

    /** The {@code replace} event that has not ended, or null, and the rows that have followed it. */
    private Map<String, Object> replacement;
    private final Set<Place> survivors = new HashSet<>();
    private final List<SentRow.Span> unreadable = new ArrayList<>();

    Mirror(Translator translator, State state, Topic topic) {
        this.translator = translator;
        this.state = state;
        this.topic = topic;
    }

    @Override
    public void deliver(List<Event> events) throws InterruptedException {
        List<Event> rows = new ArrayList<>();
        for (Event event : events) {
            boolean isRow = Translator.ROW_EVENTS.contains(event.op());
            if (!isRow || rows.size() == CqlConnection.WINDOW) {
                changeRows(rows);
                rows.clear();
            }
            if (isRow) {
                rows.add(event);
            } else {
                obey(event);
            }
        }
        changeRows(rows);
        commit();
    }

    private void obey(Event event) throws InterruptedException {
        switch (event.op()) {
            case "schema" -> {
                replacement = null;
                checkedVersion();
                translator.translate(event.members());
            }
            case "replace" -> {
                replacement = event.members();
                survivors.clear();
                unreadable.clear();
            }
            case "replaced" -> removeReplaced();
            case "unreadable" -> {
                keepUnreadable(event.members());
                translator.translate(event.members());
            }
            case "reset", "truncate" -> {
                commit();
                state.scanAll((place, entry) -> {
                    if (!place.equals(VERSION)) {
                        remove(place, entry);
                    }
                });
            }
            case "mark" -> mark(event);
            default -> records.addAll(translator.translate(event.members()));
        }
    }

    private void changeRows(List<Event> events) throws InterruptedException {
        List<Place> places = events.stream().map(event -> SentRow.place(event.members(), translator.table())).toList();
        Map<Place, String> stored = state.read(places.stream().filter(place -> !changed.containsKey(place)).distinct().toList());
        for (int i = 0; i < events.size(); i++) {
            Place place = places.get(i);
            change(place, events.get(i), (changed.containsKey(place) ? changed : stored).get(place));
        }
        if (replacement != null) {
            survivors.addAll(places);
        }
        commitIfFull();
    }

    /** {@code entry} is null if the topic does not have the row. */
    private void change(Place place, Event event, String entry) {
        Table table = translator.table();
        if (table.isRemoval(event.members())) {
            if (entry != null) {
                addDelete(place, entry);
            }
            return;
        }
        Map<String, Object> before = entry == null ? null : SentRow.parse(entry).row(table);
        records.addAll(translator.change(event.members(), before));
        SentRow sent = SentRow.of(event.members(), table);
        // An existing entry is written again, because an earlier task's removal of it may still be on its way.
        announced.putIfAbsent(place, entry == null ? sent.withoutRow().write() : entry);
        changed.put(place, sent.write());
        chars += event.chars() + (entry == null ? 0 : entry.length());
    }

    /** A row that the nodes cannot read may still exist, so a replacement does not delete it. */
    private void keepUnreadable(Map<String, Object> event) {
        if (replacement != null && event.containsKey("position")) {
            survivors.add(SentRow.place(event, translator.table()));
        } else if (replacement != null) {
            unreadable.add(SentRow.Span.of(event));
        }
    }

    private void removeReplaced() throws InterruptedException {
        String part = SentRow.place(replacement, translator.table()).part();
        SentRow.Span span = SentRow.Span.of(replacement);
        replacement = null;
        if (changed.keySet().stream().anyMatch(place -> place.part().equals(part))) {
            commit();
        }
        state.scan(part, span.firstSlot(), span.endSlot(), (place, entry) -> {
            SentRow row = SentRow.parse(entry);
            if (span.covers(row) && !survivors.contains(place) && unreadable.stream().noneMatch(kept -> kept.covers(row))) {
                remove(place, entry);
            }
        });
        survivors.clear();
    }

    private void remove(Place place, String entry) throws InterruptedException {
        addDelete(place, entry);
        commitIfFull();
    }

    private void addDelete(Place place, String entry) {
        SentRow sent = SentRow.parse(entry);
        records.addAll(translator.change(sent.removal(translator.table()), sent.row(translator.table())));
        changed.put(place, null);
        chars += entry.length();
    }

    private void mark(Event event) throws InterruptedException {
        commit();
        // The timestamp precedes the read, so a task that freezes after it cannot lower the version.
        long beforeReading = hasChangedSinceMark ? state.nextTimestamp() : 0;
        long version = checkedVersion();
        if (hasChangedSinceMark) {
            state.write(Map.of(VERSION, String.valueOf(++version)), beforeReading);
            hasChangedSinceMark = false;
        }
        records.addAll(translator.mark(event.members(), version));
    }

    private long checkedVersion() throws InterruptedException {
        long version = Long.parseLong(state.read(List.of(VERSION)).getOrDefault(VERSION, "0"));
        Offset offset = translator.offset();
        if (offset.cursor() != null && (offset.stateVersion() == 0 || version < offset.stateVersion())) {
            throw new ConnectException(Settings.STATE_TABLE + " lacks rows that the topic has, because "
                    + (offset.stateVersion() == 0 ? "the connector ran without it" : "it was emptied or restored, or it or the topic is another one")
                    + ". " + Offset.BEGIN_AGAIN);
        }
        return version;
    }

    private void commitIfFull() throws InterruptedException {
        if (records.size() >= RECORDS_MAX || chars >= CHARS_MAX) {
            commit();
        }
    }

    private void commit() throws InterruptedException {
        Map<Place, String> rows = new HashMap<>();
        Map<Place, String> removals = new HashMap<>();
        changed.forEach((place, entry) -> (entry == null ? removals : rows).put(place, entry));
        state.write(announced, timestampFor(announced));
        long beforeSending = timestampFor(removals);
        topic.send(List.copyOf(records), chars);
        state.write(rows, timestampFor(rows));
        state.write(removals, beforeSending);
        hasChangedSinceMark |= !changed.isEmpty();
        announced.clear();
        records.clear();
        changed.clear();
        chars = 0;
    }

    /** A timestamp costs a request, which an empty write does not need. */
    private long timestampFor(Map<Place, String> entries) throws InterruptedException {
        return entries.isEmpty() ? 0 : state.nextTimestamp();
    }
}
