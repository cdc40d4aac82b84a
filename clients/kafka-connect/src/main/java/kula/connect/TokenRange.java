package kula.connect;

import java.math.BigInteger;

/** One of {@code count} equal ranges of the ring. Numbers begin at 1. */
record TokenRange(int number, int count) {
    long first() {
        return start(number - 1);
    }

    long last() {
        return number == count ? Long.MAX_VALUE : start(number) - 1;
    }

    private long start(int index) {
        return BigInteger.valueOf(index).shiftLeft(64).divide(BigInteger.valueOf(count)).longValue() + Long.MIN_VALUE;
    }

    @Override
    public String toString() {
        return number + "/" + count;
    }
}
