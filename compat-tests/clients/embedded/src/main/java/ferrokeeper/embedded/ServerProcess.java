package ferrokeeper.embedded;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * A Ferrokeeper process that stands in for a server inside the JVM. Like such a server it reads the JVM's system
 * properties, writes to the JVM's log, and ends with the JVM.
 */
public final class ServerProcess {
    /** The system property that names the program. Without it, the PATH is searched. */
    public static final String PROGRAM = "ferrokeeper.program";

    private static final Logger LOG = LoggerFactory.getLogger("ferrokeeper");
    private static final Pattern SERVER_PROPERTY = Pattern.compile(
        "(zookeeper|jute|znode\\.container|readonlymode|java\\.security\\.(auth|krb5))\\..*");
    /** The properties among those that only a client, or only JMX, reads. */
    private static final Pattern OTHER_PROPERTY = Pattern.compile(
        "zookeeper\\.(jmx\\..*|sasl\\.client.*|client(CnxnSocket|\\.secure)|request\\.timeout|disableAutoWatchReset)");
    private static final int LAST_LINES_MAX = 20;
    private static final int PROBE_TIMEOUT_MS = 5000;
    private static final Set<ServerProcess> RUNNING = ConcurrentHashMap.newKeySet();

    static {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> RUNNING.forEach(each -> each.process.destroyForcibly())));
    }

    private final Process process;
    private final Thread logger = new Thread(this::copyLog, "ferrokeeper-log");
    private final Deque<String> lastLines = new ArrayDeque<>();

    /** Starts a server, and returns at once. */
    public ServerProcess(Path zooCfg) throws IOException {
        List<String> command = new ArrayList<>();
        command.add(System.getProperty(PROGRAM, "ferrokeeper"));
        command.add("server");
        for (String name : new TreeSet<>(System.getProperties().stringPropertyNames())) {
            if (SERVER_PROPERTY.matcher(name).matches() && !OTHER_PROPERTY.matcher(name).matches()) {
                command.add("-D" + name + "=" + System.getProperty(name));
            }
        }
        command.add(zooCfg.toString());

        try {
            process = new ProcessBuilder(command).redirectErrorStream(true).start();
        } catch (IOException e) {
            throw new IOException("cannot start Ferrokeeper: put the program `ferrokeeper` on the PATH, or name it in the"
                + " system property " + PROGRAM, e);
        }
        RUNNING.add(this);
        logger.setDaemon(true);
        logger.start();
    }

    private void copyLog() {
        try (BufferedReader lines = new BufferedReader(new InputStreamReader(process.getInputStream(), UTF_8))) {
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                LOG.info(line);
                synchronized (lastLines) {
                    lastLines.addLast(line);
                    if (lastLines.size() > LAST_LINES_MAX) {
                        lastLines.removeFirst();
                    }
                }
            }
        } catch (IOException e) {
            LOG.debug("the server's output has ended", e);
        }
    }

    /**
     * Waits until the server listens at the address and, if {@code mustServe}, until it serves there. Otherwise stops
     * the server, and fails with the end of its log.
     */
    public void awaitStart(InetSocketAddress address, boolean mustServe, long timeoutMs)
        throws IOException, InterruptedException {
        long began = System.nanoTime();
        while (process.isAlive() && TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - began) < timeoutMs) {
            try {
                if (!mustServe) {
                    connect(address).close();
                    return;
                }
                if (!ask(address, "srvr").contains("not currently serving")) {
                    return;
                }
            } catch (IOException e) {
                LOG.trace("the server does not listen yet", e);
            }
            Thread.sleep(5);
        }

        stop();
        logger.join();
        throw new IOException("Ferrokeeper has not started. Its log ends with:\n" + String.join("\n", lastLines));
    }

    /** Sends a four-letter command, and returns the response. */
    public static String ask(InetSocketAddress address, String command) throws IOException {
        try (Socket socket = connect(address)) {
            socket.getOutputStream().write(command.getBytes(UTF_8));
            BufferedReader response = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8));
            StringBuilder text = new StringBuilder();
            for (String line = response.readLine(); line != null; line = response.readLine()) {
                text.append(line).append('\n');
            }
            return text.toString();
        }
    }

    private static Socket connect(InetSocketAddress address) throws IOException {
        Socket socket = new Socket(Proxy.NO_PROXY);
        try {
            socket.setSoTimeout(PROBE_TIMEOUT_MS);
            socket.connect(address, PROBE_TIMEOUT_MS);
            return socket;
        } catch (IOException e) {
            socket.close();
            throw e;
        }
    }

    public boolean isRunning() {
        return process.isAlive();
    }

    /** Stops the server cleanly, and waits until its ports and files are free. An interrupt kills it instead. */
    public void stop() {
        // destroy() closes the pipe too, which may still hold the reason for a failed start.
        if (process.isAlive()) {
            process.destroy();
        }
        boolean isInterrupted = false;
        while (process.isAlive()) {
            try {
                process.waitFor();
            } catch (InterruptedException e) {
                isInterrupted = true;
                process.destroyForcibly();
            }
        }

        RUNNING.remove(this);
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
