package millrace.junit;

/** The brokers did not start, or a request to control them has failed. */
public final class MillraceException extends RuntimeException {
    private static final long serialVersionUID = 1;

    MillraceException(String message, Throwable cause) {
        super(message, cause);
    }
}
