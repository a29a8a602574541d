package org.apache.zookeeper.server;

/** Replaces ZooKeeper's class. The system property that has chosen it reaches the process too. */
public class NettyServerCnxnFactory extends NIOServerCnxnFactory {
}
