package org.apache.zookeeper.server.embedded;

import ferrokeeper.embedded.ServerProcess;
import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;

/**
 * Replaces ZooKeeper's class of this name, on which Curator's TestingServer and TestingCluster are built, and starts
 * Ferrokeeper instead. It must come before ZooKeeper's jar on the class path.
 */
class ZooKeeperServerEmbeddedImpl implements ZooKeeperServerEmbedded {
    private static final String PLAIN = "clientPort";
    private static final String SECURE = "secureClientPort";

    private final Properties settings = new Properties();
    private final Path baseDir;
    /** Has zoo.cfg, and the files that a reconfiguration writes beside it. */
    private Path configDir;
    private ServerProcess server;

    ZooKeeperServerEmbeddedImpl(Properties given, Path baseDir, ExitHandler unused) {
        this.baseDir = baseDir;
        given.forEach((key, value) -> settings.setProperty(key.toString(), value.toString().trim()));
        settings.putIfAbsent("dataDir", baseDir.resolve("data").toAbsolutePath().toString());

        // Java keeps these two in static fields, which tests set.
        if (QuorumPeerConfig.isReconfigEnabled()) {
            settings.putIfAbsent("reconfigEnabled", "true");
        }
        if (!QuorumPeerConfig.isStandaloneEnabled()) {
            settings.putIfAbsent("standaloneEnabled", "false");
        }
    }

    @Override
    public void start() throws Exception {
        start(Long.MAX_VALUE);
    }

    @Override
    public synchronized void start(long timeoutMs) throws Exception {
        claimPort(PLAIN);
        claimPort(SECURE);
        configDir = Files.createTempDirectory(baseDir, "ferrokeeper");
        Path zooCfg = configDir.resolve("zoo.cfg");
        try (OutputStream file = Files.newOutputStream(zooCfg)) {
            settings.store(file, null);
        }

        boolean isPlain = settings.containsKey(PLAIN) || !settings.containsKey(SECURE);
        InetSocketAddress address = address(isPlain ? PLAIN : SECURE);
        try {
            server = new ServerProcess(zooCfg);
            // As in Java, a member has started before it has a quorum.
            server.awaitStart(address, isPlain && !isMember(), timeoutMs);
        } catch (IOException | InterruptedException e) {
            close();
            throw e;
        }
        System.err.println("Ferrokeeper runs in place of ZooKeeper on port " + address.getPort());
    }

    /** Chooses a free port for 0. Fails if the port is taken, because its owner could pass for the new server. */
    private void claimPort(String key) throws IOException {
        if (settings.containsKey(key)) {
            String host = settings.getProperty(key + "Address");
            InetAddress local = host == null ? null : InetAddress.getByName(host);
            try (ServerSocket socket = new ServerSocket(Integer.parseInt(settings.getProperty(key)), 1, local)) {
                settings.setProperty(key, Integer.toString(socket.getLocalPort()));
            }
        }
    }

    private boolean isMember() {
        long members = settings.stringPropertyNames().stream().filter(key -> key.startsWith("server.")).count();
        return members > 1 || (members == 1 && "false".equals(settings.getProperty("standaloneEnabled")));
    }

    private InetSocketAddress address(String key) {
        String port = settings.getProperty(key);
        if (port == null) {
            throw new IllegalStateException("ferrokeeper-embedded needs the setting " + key);
        }
        String host = settings.getProperty(key + "Address", "0.0.0.0");
        boolean isWildcard = host.equals("0.0.0.0") || host.equals("::");
        return new InetSocketAddress(isWildcard ? "localhost" : host, Integer.parseInt(port));
    }

    private String connectionString(String key) {
        InetSocketAddress address = address(key);
        String host = address.getHostString();
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + address.getPort();
    }

    // Older releases of the interface lack some of these four.
    public int getClientPort() {
        return address(PLAIN).getPort();
    }

    public int getSecureClientPort() {
        return address(SECURE).getPort();
    }

    public String getConnectionString() {
        return connectionString(PLAIN);
    }

    public String getSecureConnectionString() {
        return connectionString(SECURE);
    }

    @Override
    public synchronized void close() {
        if (server != null) {
            server.stop();
        }
        File[] files = configDir == null ? null : configDir.toFile().listFiles();
        if (files != null) {
            for (File file : files) {
                file.delete();
            }
            configDir.toFile().delete();
        }
    }
}
