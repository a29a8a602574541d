// The load generator for etcd: zkload's get, set and sync through etcd's own client. bench/lib/load.py runs this
// program, and describes its arguments and output.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 2 || !slices.Contains([]string{"get", "set", "sync"}, os.Args[1]) {
		log.Fatal("usage: etcdload get|set|sync [OPTIONS]")
	}
	workload := os.Args[1]
	keyCount := flag.Int("nodes", 1000, "number of keys")
	valueBytes := flag.Int("size", 100, "bytes of a value")
	servers := flag.String("server", "127.0.0.1:2379", "the members, with commas between them")
	connections := flag.Int("connections", 50, "connections, spread over the members")
	depth := flag.Int("depth", 1, "outstanding requests of a connection")
	warmup := flag.Float64("warmup", 2, "seconds before the measurement")
	seconds := flag.Float64("seconds", 5, "measured seconds")
	check(flag.CommandLine.Parse(os.Args[2:]))

	members := strings.Split(*servers, ",")
	clients := make([]*etcd.Client, *connections)
	for i := range clients {
		client, err := etcd.New(etcd.Config{Endpoints: []string{members[i%len(members)]}})
		check(err)
		clients[i] = client
	}

	ctx := context.Background()
	random := make([]byte, *valueBytes)
	rand.Read(random)
	value := string(random)
	keys := make([]string, *keyCount)
	var group sync.WaitGroup
	for i := range keys {
		keys[i] = fmt.Sprintf("/zkload/n%08d", i)
		group.Go(func() {
			_, err := clients[i%len(clients)].Put(ctx, keys[i], value)
			check(err)
		})
	}
	group.Wait()
	for _, client := range clients {
		// A linearizable read returns when the member has applied the writes above.
		_, err := client.Get(ctx, keys[0])
		check(err)
	}

	// A ZooKeeper member reads without asking the leader. etcd's default, a linearizable read, corresponds to sync.
	var readOptions []etcd.OpOption
	if workload == "get" {
		readOptions = append(readOptions, etcd.WithSerializable())
	}
	request := func(client *etcd.Client, key string) {
		if workload == "set" {
			_, err := client.Put(ctx, key, value)
			check(err)
			return
		}
		response, err := client.Get(ctx, key, readOptions...)
		check(err)
		if len(response.Kvs) != 1 {
			log.Fatalf("%s is missing", key)
		}
	}

	start := time.Now().Add(time.Duration(*warmup * float64(time.Second)))
	end := start.Add(time.Duration(*seconds * float64(time.Second)))
	latencies := make([][]time.Duration, *connections**depth)
	for worker := range latencies {
		group.Go(func() {
			for sent := time.Now(); sent.Before(end); {
				request(clients[worker%len(clients)], keys[mathrand.IntN(len(keys))])
				now := time.Now()
				if now.After(start) && now.Before(end) {
					latencies[worker] = append(latencies[worker], now.Sub(sent))
				}
				sent = now
			}
		})
	}
	time.Sleep(time.Until(start))
	fmt.Println("start")
	time.Sleep(time.Until(end))
	fmt.Println("stop")
	group.Wait()

	all := slices.Concat(latencies...)
	if len(all) == 0 {
		log.Fatal("no request completed")
	}
	slices.Sort(all)
	check(json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"per_second": float64(len(all)) / *seconds,
		"p50_us":     float64(all[len(all)/2].Microseconds()),
		"p99_us":     float64(all[len(all)*99/100].Microseconds()),
	}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
