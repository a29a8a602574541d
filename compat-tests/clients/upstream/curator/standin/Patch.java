package standin;

import static net.bytebuddy.matcher.ElementMatchers.named;

import java.io.File;
import java.io.IOException;
import java.net.ServerSocket;
import java.util.HashSet;
import java.util.Set;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.implementation.MethodCall;
import org.apache.curator.test.InstanceSpec;

/** Writes a copy of Curator's InstanceSpec that never draws a port twice, into the directory that is its argument. */
public final class Patch {
    private static final Set<Integer> DRAWN = new HashSet<>();

    private Patch() {
    }

    public static void main(String[] args) throws Exception {
        new ByteBuddy().redefine(InstanceSpec.class)
            .method(named("getRandomPort")).intercept(MethodCall.invoke(Patch.class.getMethod("drawPort")))
            .make().saveIn(new File(args[0]));
    }

    /** Curator draws all ports of a cluster before it opens any, so the kernel can offer the same free port again. */
    public static synchronized int drawPort() throws IOException {
        while (true) {
            try (ServerSocket socket = new ServerSocket(0)) {
                if (DRAWN.add(socket.getLocalPort())) {
                    return socket.getLocalPort();
                }
            }
        }
    }
}
