package standin;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.Field;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.SyncRequestProcessor;
import org.apache.zookeeper.server.quorum.Follower;
import org.apache.zookeeper.server.quorum.Leader;
import org.apache.zookeeper.server.quorum.Observer;
import org.apache.zookeeper.server.quorum.QuorumPeer;
import org.apache.zookeeper.server.quorum.QuorumPeer.ServerState;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;
import org.objenesis.ObjenesisHelper;

/**
 * Gives each QuorumPeer a process. {@link Patch} replaces the peer's methods with those of the same name here, so the peer
 * never runs, and only holds settings and shows the state of its process.
 */
public final class Peers {
    private static final long POLL_MS = 100;
    private static final Map<QuorumPeer, Server> SERVERS = new ConcurrentHashMap<>();

    static {
        // Tests poll the fields in which a peer has its role.
        Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(Peers::refreshAll, 0, POLL_MS, TimeUnit.MILLISECONDS);
    }

    private Peers() {
    }

    /** A peer for a server that was configured by a file. */
    public static QuorumPeer of(Server server) throws IOException {
        QuorumPeer peer = new QuorumPeer();
        peer.setMyid(server.id());
        try {
            // Without a directory, because the peer would delete the process's files there.
            field("configFilename").set(peer, "zoo.cfg");
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException(e);
        }
        peer.setTickTime(Integer.parseInt(server.settings().getProperty("tickTime", "3000").trim()));
        SERVERS.put(peer, server);
        refresh(peer);
        return peer;
    }

    /** Starts a process with the settings that a test has given to the peer. */
    public static void start(QuorumPeer peer) {
        Path dataDir = peer.getTxnFactory().getSnapDir().toPath().getParent();
        Map<String, Object> settings = new LinkedHashMap<>();
        settings.put("dataDir", dataDir);
        settings.put("dataLogDir", peer.getTxnFactory().getDataLogDir().getParent());
        settings.put("clientPort", getClientPort(peer));
        settings.put("maxClientCnxns", 0);
        settings.put("snapCount", SyncRequestProcessor.getSnapCount());
        settings.put("tickTime", peer.getTickTime());
        settings.put("initLimit", peer.getInitLimit());
        settings.put("syncLimit", peer.getSyncLimit());
        settings.put("peerType", peer.getLearnerType().name().toLowerCase());
        settings.put("localSessionsEnabled", peer.areLocalSessionsEnabled());
        settings.put("localSessionsUpgradingEnabled", peer.isLocalSessionsUpgradingEnabled());
        if (peer.getQuorumVerifier().getVotingMembers().size() == 1) {
            settings.put("standaloneEnabled", false);
        }
        for (String line : peer.getQuorumVerifier().toString().split("\n")) {
            String[] setting = line.split("=", 2);
            if (!setting[0].equals("version")) {
                settings.put(setting[0], setting[1]);
            }
        }

        try {
            Files.writeString(dataDir.resolve("myid"), peer.getMyId() + "\n");
            Server server = Server.with(settings);
            server.start();
            SERVERS.put(peer, server);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    public static void shutdown(QuorumPeer peer) {
        if (SERVERS.containsKey(peer)) {
            SERVERS.get(peer).stop();
            refresh(peer);
        }
    }

    public static boolean isRunning(QuorumPeer peer) {
        return SERVERS.containsKey(peer) && SERVERS.get(peer).isRunning();
    }

    public static ServerState getPeerState(QuorumPeer peer) {
        return SERVERS.containsKey(peer) ? refresh(peer) : ServerState.LOOKING;
    }

    public static int getClientPort(QuorumPeer peer) {
        if (SERVERS.containsKey(peer)) {
            return SERVERS.get(peer).clientPort();
        }
        try {
            return ((ServerCnxnFactory) field("cnxnFactory").get(peer)).getLocalPort();
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException(e);
        }
    }

    private static Field field(String name) throws NoSuchFieldException {
        Field field = QuorumPeer.class.getDeclaredField(name);
        field.setAccessible(true);
        return field;
    }

    public static int getSecureClientPort(QuorumPeer peer) {
        return SERVERS.get(peer).secureClientPort();
    }

    public static int getMinSessionTimeout(QuorumPeer peer) {
        return Integer.parseInt(SERVERS.get(peer).ask("conf", "minSessionTimeout=").orElseThrow());
    }

    public static int getMaxSessionTimeout(QuorumPeer peer) {
        return Integer.parseInt(SERVERS.get(peer).ask("conf", "maxSessionTimeout=").orElseThrow());
    }

    public static long getLastLoggedZxid(QuorumPeer peer) {
        return Long.decode(SERVERS.get(peer).ask("srvr", "Zxid: ").orElseThrow());
    }

    public static long getAcceptedEpoch(QuorumPeer peer) {
        return SERVERS.get(peer).number("version-2/acceptedEpoch");
    }

    public static long getCurrentEpoch(QuorumPeer peer) {
        return SERVERS.get(peer).number("version-2/currentEpoch");
    }

    /** Waits until each leader that has lost the majority of its members has noticed that, and has given up. */
    public static void awaitNoLeaderWithoutQuorum() {
        while (SERVERS.keySet().stream().anyMatch(Peers::leadsWithoutQuorum)) {
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(POLL_MS));
        }
    }

    private static boolean leadsWithoutQuorum(QuorumPeer peer) {
        var running = SERVERS.keySet().stream().filter(Peers::isRunning).map(QuorumPeer::getMyId);
        return getPeerState(peer) == ServerState.LEADING && !peer.getQuorumVerifier().containsQuorum(
            running.filter(peer.getVotingView()::containsKey).collect(Collectors.toSet()));
    }

    /** Also called when a test has waited for a server, because it may look for the leader right away. */
    public static void refreshAll() {
        SERVERS.keySet().stream().filter(Peers::isRunning).forEach(Peers::refresh);
    }

    /** Shows the process's role and membership in the peer. The objects for the roles are empty. */
    private static ServerState refresh(QuorumPeer peer) {
        Server server = SERVERS.get(peer);
        synchronized (server) {
            String mode = server.isRunning() ? server.ask("srvr", "Mode: ").orElse("") : "";
            peer.leader = mode.equals("leader") ? ObjenesisHelper.newInstance(Leader.class) : null;
            peer.follower = mode.equals("follower") ? ObjenesisHelper.newInstance(Follower.class) : null;
            peer.observer = mode.equals("observer") ? ObjenesisHelper.newInstance(Observer.class) : null;
            refreshMembers(peer, server);
            return switch (mode) {
                case "leader" -> ServerState.LEADING;
                case "follower" -> ServerState.FOLLOWING;
                case "observer" -> ServerState.OBSERVING;
                default -> ServerState.LOOKING;
            };
        }
    }

    private static void refreshMembers(QuorumPeer peer, Server server) {
        try {
            var settings = server.settings();
            String dynamicFile = settings.getProperty("dynamicConfigFile", "");
            settings.keySet().removeIf(key -> !key.toString().matches("(server|group|weight)\\..*"));
            String version = QuorumPeerConfig.getVersionFromFilename(dynamicFile.trim());
            if (version != null) {
                settings.setProperty("version", version);
            }

            var known = peer.getQuorumVerifier();
            if (known == null || (version != null && Long.parseLong(version, 16) > known.getVersion())) {
                var members = QuorumPeerConfig.parseDynamicConfig(settings, 3, false, false, null);
                peer.setQuorumVerifier(members, false);
            }
        } catch (IOException | QuorumPeerConfig.ConfigException | RuntimeException e) {
            // The test has written a bad file on purpose, or has deleted it.
        }
    }
}
