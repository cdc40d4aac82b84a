package kula.connect;

import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.TreeMap;

/** A state in memory. The hook runs before each entry is written, where a test can crash. */
final class MemoryState implements State {
    final TreeMap<Place, String> entries = new TreeMap<>(Comparator.comparing(Place::part).thenComparing(Place::slot));
    private final Map<Place, Long> timestamps = new HashMap<>();
    private final Runnable beforeWrite;
    private long clock;

    MemoryState(Runnable beforeWrite) {
        this.beforeWrite = beforeWrite;
    }

    @Override
    public Map<Place, String> read(Collection<Place> places) {
        Map<Place, String> found = new HashMap<>();
        places.stream().filter(entries::containsKey).forEach(place -> found.put(place, entries.get(place)));
        return found;
    }

    @Override
    public long nextTimestamp() {
        return ++clock;
    }

    @Override
    public void write(Map<Place, String> changes, long timestamp) {
        changes.forEach((place, entry) -> {
            beforeWrite.run();
            if (timestamps.merge(place, timestamp, Math::max) == timestamp) {
                entries.compute(place, (same, old) -> entry);
            }
        });
    }

    @Override
    public void scan(String part, String from, String to, Visitor visitor) throws InterruptedException {
        for (var entry : new TreeMap<>(entries.subMap(new Place(part, from), new Place(part, to))).entrySet()) {
            visitor.visit(entry.getKey(), entry.getValue());
        }
    }

    @Override
    public void scanAll(Visitor visitor) throws InterruptedException {
        for (var entry : new TreeMap<>(entries).entrySet()) {
            visitor.visit(entry.getKey(), entry.getValue());
        }
    }
}
