package millrace.junit;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.io.Reader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeoutException;

/** The process of {@code millrace dev}, and the end of its log. */
final class DevProcess {
    private static final int LOG_CHARACTERS = 1 << 16;
    private static final long STOP_MILLIS = 60_000;

    private final StringBuffer log = new StringBuffer();
    private final Duration timeout;
    private final Process process;
    private final Thread logReader;

    DevProcess(String binary, List<String> flags, Duration timeout) {
        this.timeout = timeout;
        // The input closes even if this process is killed, and the brokers then remove their data.
        List<String> command = new ArrayList<>(List.of(binary, "dev", "--exit-with-stdin"));
        command.addAll(flags);
        try {
            process = new ProcessBuilder(command).start();
        } catch (IOException error) {
            throw new MillraceException("millrace dev did not start: " + error.getMessage(), error);
        }
        logReader = inBackground(this::readLog);
    }

    /** Returns the addresses that the process prints when it is ready. Stops the process if they do not come. */
    Map<?, ?> awaitReady() {
        FutureTask<String> line = new FutureTask<>(process.inputReader(UTF_8)::readLine);
        inBackground(line);
        String reason;
        try {
            String ready = line.get(timeout.toMillis(), MILLISECONDS);
            if (ready != null) {
                return (Map<?, ?>) Json.read(ready);
            }
            reason = "it ended with " + process.waitFor();
        } catch (TimeoutException error) {
            reason = "not ready after " + timeout.toSeconds() + " s; raise timeoutSeconds";
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            reason = "the thread was interrupted";
        } catch (ExecutionException | RuntimeException error) {
            reason = error.toString();
        }
        stop();
        throw new MillraceException("millrace dev did not start: " + reason + "\n" + log(), null);
    }

    void stop() {
        try {
            process.getOutputStream().close();
            if (!process.waitFor(Math.max(timeout.toMillis(), STOP_MILLIS), MILLISECONDS)) {
                process.destroyForcibly();
            }
            logReader.join(STOP_MILLIS);
        } catch (IOException error) {
            process.destroy();
        } catch (InterruptedException error) {
            // The input is closed, so the brokers end by themselves.
            Thread.currentThread().interrupt();
        }
    }

    boolean isRunning() {
        return process.isAlive();
    }

    String log() {
        return log.toString();
    }

    private void readLog() {
        char[] more = new char[8192];
        try (Reader reader = process.errorReader(UTF_8)) {
            for (int count; (count = reader.read(more)) >= 0; ) {
                log.append(more, 0, count).delete(0, Math.max(0, log.length() - LOG_CHARACTERS));
            }
        } catch (IOException error) {
            log.append("The rest of the log is lost: ").append(error);
        }
    }

    private static Thread inBackground(Runnable task) {
        Thread thread = new Thread(task, "millrace-dev");
        thread.setDaemon(true);
        thread.start();
        return thread;
    }
}
