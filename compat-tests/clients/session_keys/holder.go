// See test_key_changes.py.
package main

import (
	"os"
	"time"

	"github.com/go-zookeeper/zk"
)

func main() {
	client, _, err := zk.Connect(os.Args[1:], 40*time.Second)
	if err != nil {
		panic(err)
	}
	if _, err := client.Create("/held", nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll)); err != nil {
		panic(err)
	}
	for range time.Tick(100 * time.Millisecond) {
		_, _ = client.Set("/held", nil, -1)
	}
}
