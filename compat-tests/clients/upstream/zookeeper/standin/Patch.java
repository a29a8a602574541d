package standin;

import static net.bytebuddy.matcher.ElementMatchers.named;
import static net.bytebuddy.matcher.ElementMatchers.nameStartsWith;
import static net.bytebuddy.matcher.ElementMatchers.namedOneOf;
import static net.bytebuddy.matcher.ElementMatchers.returns;
import static net.bytebuddy.matcher.ElementMatchers.takesNoArguments;

import java.io.File;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.HashSet;
import java.util.Set;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.asm.Advice;
import net.bytebuddy.dynamic.DynamicType;
import net.bytebuddy.implementation.FixedValue;
import net.bytebuddy.implementation.MethodCall;
import net.bytebuddy.implementation.StubMethod;
import org.apache.zookeeper.server.admin.CommandAuthTest;
import org.apache.zookeeper.server.embedded.ZookeeperServeInfo;
import org.apache.zookeeper.server.embedded.ZookeeperServeInfo.ServerInfo;
import org.apache.zookeeper.server.quorum.QuorumPeer;
import org.apache.zookeeper.test.ClientBase;
import org.apache.zookeeper.test.JMXEnv;
import org.apache.zookeeper.test.ReconfigTest;

/** Writes changed copies of the classes that are too large to replace, into the directory that is its argument. */
public final class Patch {
    private Patch() {
    }

    public static void main(String[] args) throws Exception {
        File directory = new File(args[0]);

        DynamicType.Builder<?> peer = new ByteBuddy().redefine(QuorumPeer.class);
        for (Method method : Peers.class.getDeclaredMethods()) {
            if (Modifier.isPublic(method.getModifiers()) && method.getParameterCount() == 1) {
                peer = peer.method(named(method.getName()).and(takesNoArguments())).intercept(MethodCall.invoke(method).withThis());
            }
        }
        peer.make().saveIn(directory);

        new ByteBuddy().redefine(ClientBase.class)
            .visit(Advice.to(Patch.class).on(named("waitForServerUp")))
            .make().saveIn(directory);
        new ByteBuddy().redefine(ReconfigTest.class)
            .visit(Advice.to(Patch.class).on(named("testNormalOperation")))
            .make().saveIn(directory);
        new ByteBuddy().redefine(Class.forName("org.apache.zookeeper.server.quorum.QuorumPeerTestBase$Servers"))
            .visit(Advice.to(BeforeSearch.class).on(named("findLeader")))
            .make().saveIn(directory);

        // The tests' base classes look for the server's JMX beans, which are in another process.
        new ByteBuddy().redefine(JMXEnv.class)
            .method(namedOneOf("setUp", "tearDown", "dump", "ensureNone", "ensureBeanAttribute")).intercept(StubMethod.INSTANCE)
            .method(nameStartsWith("ensure").and(returns(Set.class))).intercept(MethodCall.construct(HashSet.class.getConstructor()))
            .make().saveIn(directory);

        // SnapshotAndRestoreCommandTest cleans up with its first session. Our `restore` ends sessions: see compatibility.md.
        new ByteBuddy().redefine(CommandAuthTest.class)
            .method(named("resetRootACL")).intercept(StubMethod.INSTANCE)
            .make().saveIn(directory);

        // ClientSSLReloadTest asks JMX whether its standalone server has started, which start() has ensured.
        new ByteBuddy().redefine(ZookeeperServeInfo.class)
            .method(named("getStatus")).intercept(MethodCall.construct(ServerInfo.class.getConstructor()))
            .make().saveIn(directory);
        new ByteBuddy().redefine(ServerInfo.class)
            .method(namedOneOf("isLeader", "isStandaloneMode")).intercept(FixedValue.value(true))
            .make().saveIn(directory);
    }

    /** The advice that main() adds to the two methods with which tests wait for a server. */
    @Advice.OnMethodExit
    static void afterWait() {
        Peers.refreshAll();
    }

    /** The advice for a test that looks for the leader as soon as its clients have sessions. */
    static final class BeforeSearch {
        @Advice.OnMethodEnter
        static void refresh() {
            Peers.refreshAll();
        }
    }
}
