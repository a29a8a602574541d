import jakarta.servlet.DispatcherType;
import java.net.InetSocketAddress;
import java.util.EnumSet;
import org.apache.solr.servlet.CoreContainerProvider;
import org.apache.solr.servlet.RequiredSolrRequestFilter;
import org.apache.solr.servlet.SolrServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

/** Solr on a port of 127.0.0.1, without its optional filters and its pages for administrators. */
public class SolrNode {
    public static void main(String[] args) throws Exception {
        ServletContextHandler solr = new ServletContextHandler("/solr");
        solr.addEventListener(new CoreContainerProvider());
        solr.addFilter(RequiredSolrRequestFilter.class, "/*", EnumSet.of(DispatcherType.REQUEST));
        solr.addServlet(SolrServlet.class, "/*");
        Server server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])));
        server.setHandler(solr);
        server.start();
    }
}
