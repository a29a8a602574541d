// See test_key_changes.py.
const zookeeper = require("node-zookeeper-client");

const client = zookeeper.createClient(process.argv[2], { sessionTimeout: 40000 });
client.connect();
client.create("/held", zookeeper.CreateMode.EPHEMERAL, (error) => {
  if (error) throw error;
  setInterval(() => client.setData("/held", Buffer.from("a"), () => {}), 100);
});
