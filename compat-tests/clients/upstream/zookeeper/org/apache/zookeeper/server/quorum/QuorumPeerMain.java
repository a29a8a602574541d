package org.apache.zookeeper.server.quorum;

import java.io.IOException;
import java.nio.file.Path;
import standin.Peers;
import standin.Server;

/** Replaces ZooKeeper's class, and runs a process on the test's zoo.cfg. */
public class QuorumPeerMain {
    protected volatile QuorumPeer quorumPeer;

    protected void initializeAndRun(String[] args) throws IOException {
        if (hasOwnPeer()) {
            throw new UnsupportedOperationException("a process cannot run the peer of " + getClass());
        }

        Server server = new Server(Path.of(args[0]));
        // The first peer takes longer to create than a process takes to serve, and a test cannot stop a member without its peer.
        QuorumPeer peer = server.isMember() ? Peers.of(server) : null;
        server.start();
        quorumPeer = peer;
        server.awaitEnd();
    }

    /** Whether a test has put its own code into the server. That test would pass without having tested anything. */
    private boolean hasOwnPeer() {
        try {
            return getClass() != QuorumPeerMain.class && getClass().getDeclaredMethod("getQuorumPeer") != null;
        } catch (NoSuchMethodException e) {
            return false;
        }
    }

    public void close() {
        if (quorumPeer != null) {
            quorumPeer.shutdown();
        }
    }
}
