import javax.net.ssl.SSLContext;
import org.apache.zookeeper.common.ClientX509Util;

/**
 * Sends ruok over TLS to a port, and prints the response, or "refused". The key store and the trust store are in
 * ZooKeeper's system properties. For certificates that OpenSSL does not load.
 */
void main(String[] arguments) throws Exception {
    SSLContext context = new ClientX509Util().getDefaultSSLContext();
    try (Socket socket = context.getSocketFactory().createSocket("127.0.0.1", Integer.parseInt(arguments[0]))) {
        String response = "";
        try {
            socket.getOutputStream().write("ruok".getBytes());
            response = new String(socket.getInputStream().readNBytes(4));
        } catch (IOException e) {
            e.printStackTrace();
        }
        IO.println(response.isEmpty() ? "refused" : response);
    }
}
