import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.LocalHBaseCluster;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.Admin;
import org.apache.hadoop.hbase.client.ColumnFamilyDescriptorBuilder;
import org.apache.hadoop.hbase.client.Connection;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.client.Get;
import org.apache.hadoop.hbase.client.Put;
import org.apache.hadoop.hbase.client.Table;
import org.apache.hadoop.hbase.client.TableDescriptorBuilder;
import org.apache.hadoop.hbase.util.Bytes;

/**
 * HBase's master and a region server in one process, with the settings in args ("key=value"). For each line of input:
 * creates a table of that name, writes a value, prints "found" and the value that it reads back, and deletes the table.
 */
public class HBaseServer {
    public static void main(String[] args) throws Exception {
        // HBase's threads would keep the process alive after a failed start, and the test would wait for its output.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Configuration settings = HBaseConfiguration.create();
        for (String setting : args) {
            settings.set(setting.split("=", 2)[0], setting.split("=", 2)[1]);
        }
        LocalHBaseCluster cluster = new LocalHBaseCluster(settings, 1);
        cluster.startup();
        BufferedReader names = new BufferedReader(new InputStreamReader(System.in));
        for (String name; (name = names.readLine()) != null; ) {
            // A connection finds the servers by ZooKeeper.
            try (Connection connection = ConnectionFactory.createConnection(settings); Admin admin = connection.getAdmin()) {
                System.out.println("found " + work(connection, admin, TableName.valueOf(name)));
            } catch (Exception e) {
                System.out.println("error " + e.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    static String work(Connection connection, Admin admin, TableName name) throws Exception {
        if (!admin.tableExists(name)) {
            admin.createTable(TableDescriptorBuilder.newBuilder(name).setColumnFamily(ColumnFamilyDescriptorBuilder.of("f")).build());
        }
        byte[] row = Bytes.toBytes("row");
        byte[] family = Bytes.toBytes("f");
        String value;
        try (Table table = connection.getTable(name)) {
            table.put(new Put(row).addColumn(family, row, Bytes.toBytes(name.getNameAsString())));
            value = Bytes.toString(table.get(new Get(row)).getValue(family, row));
        }
        admin.disableTable(name);
        admin.deleteTable(name);
        return value;
    }
}
