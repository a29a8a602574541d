// Two everyday uses of watches through the stock Go client, at a fixed rate of changes. bench/lib/load.py runs this
// program, and describes its output.
//
//	value      all watchers read one znode again after each change
//	registry   a change replaces an instance: a session with an ephemeral node. All watchers list the instances again,
//	           and read the new one
//
// An operation is a change. A latency lasts from its write until one watcher has read the data.
package main

import (
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

const sessionTimeout = 30 * time.Second

var (
	recipe    = flag.String("recipe", "", "value or registry")
	servers   = flag.String("server", "", "the members' addresses, with commas")
	watchers  = flag.Int("watchers", 0, "the number of sessions that watch")
	instances = flag.Int("instances", 0, "the number of sessions in the registry")
	rate      = flag.Float64("rate", 0, "changes per second")
	warmup    = flag.Float64("warmup", 0, "seconds of changes without a pause, before the measurement")
	seconds   = flag.Float64("seconds", 0, "the measured time")

	root      = fmt.Sprintf("/recipe-%d", os.Getpid())
	everybody = zk.WorldACL(zk.PermAll)
	began     = time.Now()
	sessions  []*zk.Conn
	// Each watcher sends a latency for each change, and one when it has set its first watch.
	seen chan time.Duration
	// Closed before the sessions are.
	ending = make(chan struct{})
)

func main() {
	flag.Parse()
	seen = make(chan time.Duration, *watchers)
	writer := connect()
	_, err := writer.Create(root, stamp(), 0, everybody)
	check(err)
	var change func()
	var watch func(*zk.Conn)
	switch *recipe {
	case "value":
		change, watch = func() { set(writer) }, watchValue
	case "registry":
		change, watch = startInstances(), watchRegistry
	default:
		log.Fatalf("no recipe %q", *recipe)
	}
	for range *watchers {
		go watch(connect())
	}
	awaitWatchers()
	measure(change)
	close(ending)
	for _, conn := range sessions {
		conn.Close()
	}
}

// A change waits until all watchers have seen the previous one, so that a slow server cannot save work by skipping any.
func measure(change func()) {
	for start := time.Now(); time.Since(start).Seconds() < *warmup; {
		change()
		awaitWatchers()
	}
	fmt.Println("start")
	start, ticks := time.Now(), time.Tick(time.Duration(float64(time.Second) / *rate))
	var latencies []time.Duration
	for time.Since(start).Seconds() < *seconds {
		change()
		latencies = append(latencies, awaitWatchers()...)
		<-ticks
	}
	fmt.Println("stop")
	perSecond := float64(len(latencies) / *watchers) / time.Since(start).Seconds()
	slices.Sort(latencies)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"per_second": float32(perSecond),
		"p50_us":     latencies[len(latencies)/2].Microseconds(),
		"p99_us":     latencies[len(latencies)*99/100].Microseconds(),
	}))
}

func awaitWatchers() (latencies []time.Duration) {
	for timeout := time.After(2 * sessionTimeout); len(latencies) < *watchers; {
		select {
		case latency := <-seen:
			latencies = append(latencies, latency)
		case <-timeout:
			log.Fatalf("only %d of %d watchers saw a change", len(latencies), *watchers)
		}
	}
	return latencies
}

func set(writer *zk.Conn) {
	_, err := writer.Set(root, stamp(), -1)
	check(err)
}

func watchValue(conn *zk.Conn) {
	for {
		data, _, changed, err := conn.GetW(root)
		check(err)
		seen <- age(data)
		if !await(changed) {
			return
		}
	}
}

// Returns a function that replaces the oldest instance. The watchers see the old one leave before the new one comes.
func startInstances() func() {
	var running []*zk.Conn
	register := func() {
		conn := connect()
		_, err := conn.Create(root+"/instance-", stamp(), zk.FlagEphemeral|zk.FlagSequence, everybody)
		check(err)
		running = append(running, conn)
	}
	for range *instances {
		register()
	}
	return func() {
		oldest := running[0]
		oldest.Close()
		running = running[1:]
		sessions = slices.DeleteFunc(sessions, func(conn *zk.Conn) bool { return conn == oldest })
		awaitWatchers()
		register()
	}
}

func watchRegistry(conn *zk.Conn) {
	for known := ""; ; {
		names, _, changed, err := conn.ChildrenW(root)
		check(err)
		var latency time.Duration
		if newest := slices.Max(names); newest != known {
			data, _, err := conn.Get(root + "/" + newest)
			check(err)
			known, latency = newest, age(data)
		}
		seen <- latency
		if !await(changed) {
			return
		}
	}
}

// Waits for a watch's event, and returns whether the run goes on.
func await(changed <-chan zk.Event) bool {
	<-changed
	select {
	case <-ending:
		return false
	default:
		return true
	}
}

// Opens a session at a random member, and waits for it, because Java's accept queue is short.
func connect() *zk.Conn {
	conn, _, err := zk.Connect(strings.Split(*servers, ","), sessionTimeout, zk.WithLogger(log.New(io.Discard, "", 0)))
	check(err)
	_, _, err = conn.Exists(root)
	check(err)
	sessions = append(sessions, conn)
	return conn
}

// A value of 100 bytes that begins with the current time.
func stamp() []byte {
	data := make([]byte, 100)
	binary.BigEndian.PutUint64(data, uint64(time.Since(began)))
	return data
}

func age(data []byte) time.Duration {
	return time.Since(began) - time.Duration(binary.BigEndian.Uint64(data))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
