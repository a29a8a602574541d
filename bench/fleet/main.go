// Many sessions of the stock Go client, each with an ephemeral node and watches, for `bench/compare --fleet`.
//
// Reads one command from each line of the standard input, and answers each with the status as a line of JSON:
//
//	status
//	harm ADDRESS...   these members are about to stop, so their clients are away until they have reconnected
//	restart COUNT     so many clients close their sessions and open new ones
//	reset             starts the counts anew, after the answer
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	sessionTimeout = 15 * time.Second
	watches        = 20
	// The sessions share this many watched znodes.
	paths         = 1000
	writeInterval = 50 * time.Millisecond
	// The first start is not measured, and is gradual.
	startingMax = 500
	// IP_BIND_ADDRESS_NO_PORT, which package syscall lacks.
	bindAddressNoPort = 24
)

var (
	servers  = flag.String("server", "", "the members' addresses, with commas")
	sessions = flag.Int("sessions", 0, "the number of clients")
	first    = flag.Int("first", 0, "the number of the first client, if there are several processes")
	writers  = flag.Int("writers", 0, "how many of the clients also write")

	everybody = zk.WorldACL(zk.PermAll)
	// Guards `counts` and the state of all clients.
	mutex  sync.Mutex
	counts tally
)

// What has happened since the last reset.
type tally struct {
	Expired     int `json:"expired"`
	Disconnects int `json:"disconnects"`
	// Lost connections that `harm` had not announced.
	Unharmed int `json:"unharmed"`
	// The longest time between two successful writes of one client.
	PauseSeconds float64 `json:"pause_s"`
	// When the latest client came back, in Unix time.
	BackAt float64 `json:"back_at"`
}

type status struct {
	tally
	Away    int            `json:"away"`
	Clients map[string]int `json:"clients"`
}

type client struct {
	number int
	conn   *zk.Conn
	// The member that serves the session. Empty while there is none.
	server string
	// Counts the handshakes, so that a response on an earlier connection does not count for the current one.
	handshakes int
	isHarmed   bool
	isClosing  bool
	// The client has its ephemeral node and its watches, and a response on the current connection.
	isBack  bool
	wroteAt time.Time
	// Held during `register`.
	registering sync.Mutex
	// The session that has the node and the watches.
	registered int64
}

func main() {
	flag.Parse()
	if *first == 0 {
		createPaths()
	}
	clients := make([]*client, *sessions)
	for i := range clients {
		clients[i] = &client{number: *first + i}
	}
	go startAll(slices.Clone(clients))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		mutex.Lock()
		execute(clients, words[0], words[1:])
		mutex.Unlock()
	}
}

func execute(clients []*client, command string, arguments []string) {
	switch command {
	case "harm":
		for _, c := range clients {
			c.isHarmed = slices.Contains(arguments, c.server)
		}
	case "restart":
		count, err := strconv.Atoi(arguments[0])
		check(err)
		// The writers come first, and stay.
		for i := len(clients) - count; i < len(clients); i++ {
			old := clients[i]
			old.isClosing = true
			successor := &client{number: old.number}
			clients[i] = successor
			go func() {
				old.conn.Close()
				successor.connect()
			}()
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(statusOf(clients)))
	if command == "reset" {
		counts = tally{}
	}
}

func statusOf(clients []*client) status {
	now := status{tally: counts, Clients: map[string]int{}}
	for _, c := range clients {
		if c.isBack && !c.isHarmed {
			now.Clients[c.server]++
		} else {
			now.Away++
		}
		if !c.wroteAt.IsZero() {
			now.PauseSeconds = max(now.PauseSeconds, time.Since(c.wroteAt).Seconds())
		}
	}
	return now
}

func createPaths() {
	conn, _, err := zk.Connect(strings.Split(*servers, ","), sessionTimeout,
		zk.WithLogInfo(false), zk.WithMaxConnBufferSize(1<<20))
	check(err)
	defer conn.Close()
	var creates []any
	for _, path := range []string{"/instances", "/written", "/watched"} {
		creates = append(creates, &zk.CreateRequest{Path: path, Acl: everybody})
	}
	for i := range paths {
		creates = append(creates, &zk.CreateRequest{Path: watchedPath(i), Data: make([]byte, 100), Acl: everybody})
	}
	_, err = conn.Multi(creates...)
	check(err)
}

func watchedPath(number int) string {
	return fmt.Sprintf("/watched/partition-%04d", number%paths)
}

func startAll(clients []*client) {
	for group := range slices.Chunk(clients, startingMax) {
		for _, c := range group {
			c.connect()
		}
		for !areBack(group) {
			time.Sleep(5 * time.Millisecond)
		}
	}
	for _, c := range clients[:*writers] {
		go c.write()
	}
}

func areBack(clients []*client) bool {
	mutex.Lock()
	defer mutex.Unlock()
	return statusOf(clients).Away == 0
}

func (c *client) connect() {
	// The first event can precede the assignment of `conn`.
	c.registering.Lock()
	defer c.registering.Unlock()
	conn, _, err := zk.Connect(strings.Split(*servers, ","), sessionTimeout,
		zk.WithDialer(c.dial), zk.WithEventCallback(c.observe), zk.WithLogger(log.New(io.Discard, "", 0)))
	check(err)
	c.conn = conn
}

// Each client has an address of its own, so that the kernel need not search for a free port.
//
// The kernel times the attempt, and gives up after a second SYN. The library's timeout of a second would count the time
// that this goroutine waits behind thousands of others. Then every attempt can fail, whatever the servers do.
func (c *client) dial(network, address string, _ time.Duration) (net.Conn, error) {
	dialer := net.Dialer{
		LocalAddr: &net.TCPAddr{IP: net.IPv4(127, byte(1+c.number>>16), byte(c.number>>8), byte(c.number))},
		Control: func(_, _ string, raw syscall.RawConn) error {
			return raw.Control(func(fd uintptr) {
				check(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, bindAddressNoPort, 1))
				check(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_SYNCNT, 1))
			})
		},
	}
	return dialer.Dial(network, address)
}

func (c *client) observe(event zk.Event) {
	if event.Type != zk.EventSession || event.State == zk.StateConnecting || event.State == zk.StateConnected {
		return
	}
	mutex.Lock()
	defer mutex.Unlock()
	switch {
	case c.isClosing:
	case event.State == zk.StateHasSession:
		c.server = event.Server
		c.handshakes++
		go c.comeBack(c.handshakes)
	case event.State == zk.StateExpired:
		counts.Expired++
	case event.State == zk.StateDisconnected && c.server != "":
		counts.Disconnects++
		if !c.isHarmed {
			counts.Unharmed++
		}
		c.server, c.isBack, c.isHarmed = "", false, false
	}
}

func (c *client) comeBack(handshake int) {
	isCurrent := func() bool { return c.handshakes == handshake && c.server != "" }
	for {
		err := c.register()
		mutex.Lock()
		isDone := err == nil || !isCurrent()
		if err == nil && isCurrent() {
			c.isBack = true
			counts.BackAt = float64(time.Now().UnixMicro()) / 1e6
		}
		mutex.Unlock()
		if isDone {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// A new session creates its node and sets its watches. A resumed session reads its node, and the library restores the
// watches.
func (c *client) register() error {
	c.registering.Lock()
	defer c.registering.Unlock()
	session := c.conn.SessionID()
	node := fmt.Sprintf("/instances/%x", session)
	if session == c.registered {
		_, _, err := c.conn.Get(node)
		return err
	}
	_, err := c.conn.Create(node, make([]byte, 100), zk.FlagEphemeral, everybody)
	if err != nil && !errors.Is(err, zk.ErrNodeExists) {
		return err
	}
	var reads sync.WaitGroup
	failures := make([]error, watches)
	for i := range failures {
		reads.Go(func() { _, _, _, failures[i] = c.conn.GetW(watchedPath(c.number*watches + i)) })
	}
	reads.Wait()
	if err = errors.Join(failures...); err == nil {
		c.registered = session
	}
	return err
}

func (c *client) write() {
	for range time.Tick(writeInterval) {
		if _, err := c.conn.Set("/written", make([]byte, 100), -1); err == nil {
			mutex.Lock()
			if !c.wroteAt.IsZero() {
				counts.PauseSeconds = max(counts.PauseSeconds, time.Since(c.wroteAt).Seconds())
			}
			c.wroteAt = time.Now()
			mutex.Unlock()
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
