package kula.connect;

import java.util.Collection;
import java.util.Map;

/** The durable memory of one token range's {@link Mirror}: texts by partition, in the order of their slots. */
interface State {
    record Place(String part, String slot) {}

    interface Visitor {
        void visit(Place place, String entry) throws InterruptedException;
    }

    /** The entries of those places that have one. */
    Map<Place, String> read(Collection<Place> places) throws InterruptedException;

    /** A timestamp above all earlier ones, from a clock that all tasks share. */
    long nextTimestamp() throws InterruptedException;

    /** A null entry removes its place, and the highest timestamp wins. A crash may leave any part of the entries written. */
    void write(Map<Place, String> entries, long timestamp) throws InterruptedException;

    /** Visits the entries with {@code from <= slot < to}. The visitor may remove those that it has seen. */
    void scan(String part, String from, String to, Visitor visitor) throws InterruptedException;

    void scanAll(Visitor visitor) throws InterruptedException;
}
