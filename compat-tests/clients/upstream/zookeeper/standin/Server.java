package standin;

import ferrokeeper.embedded.ServerProcess;
import java.io.IOException;
import java.io.Reader;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;

/** A server process on a zoo.cfg. What a test asks about the server is answered from its files and four-letter commands. */
public final class Server {
    private static final long START_TIMEOUT_MS = 120_000;
    /** ReconfigBackupTest relies on a static field that other tests leave behind in a shared JVM. */
    private static final boolean INHERITS_RECONFIG = System.getProperty("sun.java.command").contains(".ReconfigBackupTest ");
    private static volatile Server newest;

    private final Path zooCfg;
    private volatile ServerProcess process;
    private volatile String logDir;
    private volatile boolean isStopped;

    /** A server on a file that a test has written. */
    public Server(Path zooCfg) throws IOException {
        this.zooCfg = zooCfg;

        // Java keeps these two in static fields, which tests set.
        Properties given = settings();
        if ((QuorumPeerConfig.isReconfigEnabled() || INHERITS_RECONFIG) && !given.containsKey("reconfigEnabled")) {
            Files.writeString(zooCfg, "\nreconfigEnabled=true\n", StandardOpenOption.APPEND);
        }
        if (!QuorumPeerConfig.isStandaloneEnabled() && !given.containsKey("standaloneEnabled")) {
            Files.writeString(zooCfg, "\nstandaloneEnabled=false\n", StandardOpenOption.APPEND);
        }
    }

    /** A server with the settings of an object that a test has built. */
    public static Server with(Map<String, Object> settings) throws IOException {
        Path zooCfg = Files.createTempDirectory("conf").resolve("zoo.cfg");
        try (Writer file = Files.newBufferedWriter(zooCfg)) {
            for (Map.Entry<String, Object> setting : settings.entrySet()) {
                file.write(setting.getKey() + "=" + setting.getValue() + "\n");
            }
        }
        return new Server(zooCfg);
    }

    /** The server that was started last. It stands for "the" server where Java has a singleton. */
    public static Server newest() {
        return newest;
    }

    public void start() throws IOException {
        if (Boolean.getBoolean("startsSlowly")) {
            Peers.awaitNoLeaderWithoutQuorum();
        }
        Properties settings = settings();
        logDir = settings.getProperty("dataLogDir", settings.getProperty("dataDir", "")).trim();
        isStopped = false;
        process = new ServerProcess(zooCfg);
        newest = this;
    }

    /** Waits until a member listens, or until a standalone server serves. */
    public void awaitStart() throws IOException, InterruptedException {
        boolean isPlain = clientPort() > 0;
        process.awaitStart(address(isPlain ? clientPort() : secureClientPort()), isPlain && !isMember(), START_TIMEOUT_MS);
    }

    /** Blocks like Java's main method. Fails if the server ends by itself, as after a bad configuration. */
    public void awaitEnd() throws IOException {
        try {
            while (isRunning()) {
                Thread.sleep(10);
            }
        } catch (InterruptedException e) {
            stop();
        }
        if (!isStopped) {
            throw new IOException("the server has ended by itself");
        }
    }

    public void stop() {
        isStopped = true;
        if (process != null) {
            process.stop();
            // The tests leave hundreds of data directories behind, and each would keep 64 MiB.
            Path.of(logDir, "ferrokeeper/log/ballast").toFile().delete();
        }
    }

    public boolean isRunning() {
        return process != null && process.isRunning();
    }

    /** The settings of zoo.cfg, and of the dynamic file that it names. */
    public Properties settings() {
        for (int attempt = 1; ; attempt++) {
            try {
                Properties settings = load(zooCfg, new Properties());
                String dynamic = settings.getProperty("dynamicConfigFile");
                return dynamic == null ? settings : load(Path.of(dynamic.trim()), settings);
            } catch (IOException e) {
                // A reconfiguration may have replaced the dynamic file in between.
                if (!(e instanceof NoSuchFileException) || attempt == 3) {
                    throw new UncheckedIOException(e);
                }
            }
        }
    }

    private static Properties load(Path file, Properties into) throws IOException {
        try (Reader reader = Files.newBufferedReader(file)) {
            into.load(reader);
        }
        return into;
    }

    public boolean isMember() {
        Properties settings = settings();
        long members = settings.stringPropertyNames().stream().filter(key -> key.startsWith("server.")).count();
        return members > 1 || (members == 1 && "false".equals(settings.getProperty("standaloneEnabled")));
    }

    public long id() {
        return number("myid");
    }

    /** The number in a file of dataDir, or -1. */
    public long number(String file) {
        try {
            return Long.parseLong(Files.readString(Path.of(settings().getProperty("dataDir", "").trim(), file)).trim());
        } catch (IOException e) {
            return -1;
        }
    }

    public int clientPort() {
        return port("clientPort", 1);
    }

    public int secureClientPort() {
        return port("secureClientPort", 2);
    }

    /** A client port, or -1. The member's own line has the plain one after its first semicolon, and then the secure one. */
    private int port(String key, int part) {
        Properties settings = settings();
        String[] parts = settings.getProperty("server." + id(), "").split(";");
        String address = parts.length > part && !parts[part].isBlank() ? parts[part] : settings.getProperty(key, "-1");
        return Integer.parseInt(address.substring(address.lastIndexOf(':') + 1).trim());
    }

    private InetSocketAddress address(int port) {
        return new InetSocketAddress(settings().getProperty("clientPortAddress", "localhost").trim(), port);
    }

    /** The response to a four-letter command, which is empty if the server cannot be asked. */
    public String ask(String command) {
        try {
            return clientPort() > 0 ? ServerProcess.ask(address(clientPort()), command) : "";
        } catch (IOException e) {
            return "";
        }
    }

    /** What follows `prefix` in a line of that response. */
    public Optional<String> ask(String command, String prefix) {
        return ask(command).lines().filter(line -> line.startsWith(prefix)).map(line -> line.substring(prefix.length())).findFirst();
    }
}
