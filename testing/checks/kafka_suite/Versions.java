package suite;

import java.util.*;

/**
 * Tests of single requests send Kafka's newest version without asking. They get the newest that Millrace has instead.
 */
public class Versions {
    static final Map<Short, Short> NEWEST = new HashMap<>();

    static {
        for (String pair : System.getProperty("suite.versions", "").split(",")) {
            if (!pair.isEmpty()) {
                NEWEST.put(Short.valueOf(pair.split("=")[0]), Short.valueOf(pair.split("=")[1]));
            }
        }
    }

    public static short limit(short key, short version) {
        return (short) Math.min(version, NEWEST.getOrDefault(key, version));
    }
}
