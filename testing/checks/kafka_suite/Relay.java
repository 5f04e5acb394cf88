package suite;

import java.io.*;
import java.net.*;
import org.apache.kafka.common.utils.Utils;

/** Takes connections without a login, logs each in at the broker as one user, and then copies the bytes. */
class Relay implements Closeable {
    final ServerSocket server;

    Relay(int port, int brokerPort, String user) throws IOException {
        server = new ServerSocket(port, 100, Broker.LOOPBACK);
        spawn(() -> {
            while (true) {
                Socket client = server.accept();
                spawn(() -> {
                    try (client;
                            Socket broker = new Socket(Broker.LOOPBACK, brokerPort)) {
                        client.setTcpNoDelay(true);
                        broker.setTcpNoDelay(true);
                        Broker.logIn(broker, user);
                        spawn(() -> {
                            try (client) {
                                broker.getInputStream().transferTo(client.getOutputStream());
                            }
                        });
                        client.getInputStream().transferTo(broker.getOutputStream());
                    }
                });
            }
        });
    }

    interface Work {
        void run() throws IOException;
    }

    static void spawn(Work work) {
        Thread thread = new Thread(
                () -> {
                    try {
                        work.run();
                    } catch (IOException closed) {
                        return;
                    }
                },
                "relay");
        thread.setDaemon(true);
        thread.start();
    }

    @Override
    public void close() {
        Utils.closeQuietly(server, "relay");
    }
}
