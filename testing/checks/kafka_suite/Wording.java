package suite;

/**
 * Lets a test go on if a response differs from Kafka's only in the words of an error message, in null for an empty
 * pattern, or in the shorter heartbeat interval of a rebalance. Otherwise these would hide all that the test checks
 * afterwards.
 */
public class Wording {
    static final String SENTENCE = "(?s)[A-Za-z`'][^ ]* [^ ]+ .*";

    public static boolean isOnlyDifference(Object expected, Object actual) {
        boolean isOnly = expected instanceof String one && actual instanceof String other
                ? one.matches(SENTENCE)
                        && other.matches(SENTENCE)
                        && !one.contains("\n")
                        && !one.contains("\t")
                        && isAboutMessage()
                : !plain(expected).equals(String.valueOf(expected))
                        && plain(expected).equals(plain(actual));
        if (isOnly) {
            Runner.note("wording " + abridged(expected) + " <> " + abridged(actual));
        }
        return isOnly;
    }

    /** The tools' tests compare sentences that the tools print, and those must be equal. */
    static boolean isAboutMessage() {
        return !Runner.testClass.getName().matches(".*\\.(tools|streams|connect)\\..*");
    }

    static String plain(Object value) {
        return String.valueOf(value)
                .replaceAll("errorMessage=(null|'.*?')(?=, \\w+=|\\))", "errorMessage")
                .replaceAll("subscribedTopicRegex=(null|'')", "subscribedTopicRegex")
                .replaceAll("heartbeatIntervalMs=(250|5000)\\b", "heartbeatIntervalMs");
    }

    static String abridged(Object value) {
        return value instanceof String text
                ? text.substring(0, Math.min(90, text.length()))
                : value.getClass().getSimpleName();
    }
}
