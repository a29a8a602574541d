import java.io.ByteArrayOutputStream;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.Field;
import java.util.Queue;
import org.apache.zookeeper.ZooKeeperMain;

/**
 * Runs zkCli so that its output does not depend on how its threads are scheduled. On its own, zkCli prints events in the
 * middle of other lines, and may exit before it has printed them.
 */
public class Orderly {
    public static void main(String[] arguments) throws Exception {
        System.setOut(wholeLines(System.out));
        System.setErr(System.out);
        Runtime.getRuntime().addShutdownHook(new Thread(Orderly::awaitEvents));
        ZooKeeperMain.main(arguments);
    }

    private static PrintStream wholeLines(PrintStream out) {
        ThreadLocal<ByteArrayOutputStream> lines = ThreadLocal.withInitial(ByteArrayOutputStream::new);
        return new PrintStream(new OutputStream() {
            @Override
            public void write(int next) {
                lines.get().write(next);
                if (next == '\n') {
                    out.writeBytes(lines.get().toByteArray());
                    lines.remove();
                }
            }
        });
    }

    private static void awaitEvents() {
        try {
            for (Thread thread : Thread.getAllStackTraces().keySet()) {
                if (!thread.getClass().getSimpleName().equals("EventThread")) {
                    continue;
                }
                Field field = thread.getClass().getDeclaredField("waitingEvents");
                field.setAccessible(true);
                Queue<?> events = (Queue<?>) field.get(thread);
                while (thread.isAlive() && !(events.isEmpty() && thread.getState() == Thread.State.WAITING)) {
                    Thread.sleep(1);
                }
            }
        } catch (ReflectiveOperationException | InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
