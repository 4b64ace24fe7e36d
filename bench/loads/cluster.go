package main

import (
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
	"golang.org/x/sys/unix"
)

type store string

const (
	raftkv store = "raftkv"
	etcd   store = "etcd"
	// Another build of raftkv.
	former store = "former"
)

func (s store) directory() string {
	return *map[store]*string{raftkv: raftkvBin, etcd: etcdBin, former: formerBin}[s]
}

// A node is one server process.
type node struct {
	name, client, peer string
	command            []string
	process            *exec.Cmd
	// The address at which the other nodes reach this one: that of the link, if there is one.
	advertised string
	link       *link
	// nil without TLS.
	tls *authority
}

// A cluster is a set of nodes with a client of their leader.
type cluster struct {
	*clientv3.Client
	store   store
	nodes   []*node
	leader  *node
	pods    *resource
	setup   *setup
	starter starter
	// The end of the previous load.
	idleSince     time.Time
	hasNativeKeys bool
	hasLeasedKeys bool
	isWarm        bool
	// The quiet client of a flood also opens new connections.
	isShortOfConnections bool
	// The quiet client of a flood also takes a lock with a new lease.
	isShortOfLeases bool
}

// The ports lie below those of outgoing connections, of which the loads open thousands.
var lastPort = 10000 + os.Getpid()%200*100

func freeAddress() string {
	for {
		lastPort++
		address := fmt.Sprint("127.0.0.1:", lastPort)
		if listener, err := net.Listen("tcp", address); err == nil {
			check(listener.Close())
			return address
		}
	}
}

func newNode(store store, number int, setup *setup) *node {
	n := &node{name: fmt.Sprintf("%s-%d", store, number), client: freeAddress(), peer: freeAddress()}
	n.advertised = n.peer
	if setup.hasTLS {
		n.tls = certificates()
	}
	if setup.roundTrip > 0 {
		n.link = newLink(n.peer, setup.roundTrip)
		n.advertised = n.link.Addr().String()
	}
	// The default of both stores is 1 s.
	election := int(math.Max(1000, 5*ms(setup.roundTrip)))
	if store != etcd {
		n.command = []string{filepath.Join(store.directory(), "server"), "--id", n.name, "--http", n.client, "--listen", n.peer,
			"--advertise", n.advertised, "--election-timeout-ms", fmt.Sprint(election),
			// The time for a request grows with the election timeout, as in etcd.
			"--request-timeout-ms", fmt.Sprint(3000 + 2*election)}
	} else {
		n.command = []string{filepath.Join(*etcdBin, "etcd"), "--name", n.name, "--log-level", "error",
			"--listen-client-urls", n.url(), "--advertise-client-urls", n.url(),
			"--listen-peer-urls", "http://" + n.peer, "--initial-advertise-peer-urls", "http://" + n.advertised,
			"--election-timeout", fmt.Sprint(election), "--heartbeat-interval", fmt.Sprint(election / 10),
			"--quota-backend-bytes", fmt.Sprint(int64(64) << 30)}
	}
	n.command = append(append(n.command, n.tls.serverFlags(store)...), "--data-dir", inWork(n.name))
	return n
}

func startCluster(store store, setup *setup) *cluster {
	c := &cluster{store: store, setup: setup, starter: (*exec.Cmd).Start}
	if setup.sync > 0 {
		c.starter = delaying(setup.sync, unix.SYS_FSYNC, unix.SYS_FDATASYNC)
	}
	for number := 1; number <= setup.nodes; number++ {
		c.nodes = append(c.nodes, newNode(store, number, setup))
	}
	for _, n := range c.nodes {
		var peers []string
		for _, other := range c.nodes {
			if store == etcd {
				peers = append(peers, other.name+"=http://"+other.advertised)
			} else if other != n {
				peers = append(peers, other.name+"="+other.advertised)
			}
		}
		if store == etcd {
			n.command = append(n.command, "--initial-cluster", strings.Join(peers, ","))
		} else if len(peers) > 0 {
			n.command = append(n.command, "--peers", strings.Join(peers, ","))
		}
	}
	c.start()
	return c
}

// start returns when the leader answers a read.
func (c *cluster) start() {
	for _, n := range c.nodes {
		n.start(c.starter)
	}
	for _, n := range c.nodes {
		n.waitFor("/health", `"true"`)
	}
	for _, n := range c.nodes {
		if field(n.page("/metrics"), "etcd_server_is_leader ") == 1 {
			c.leader = n
		}
	}
	c.Client = c.leader.connect()
	c.revision()
}

func (c *cluster) kill() {
	_ = c.Close()
	for _, n := range c.nodes {
		n.kill()
	}
}

func (c *cluster) remove() {
	_ = c.Close()
	for _, n := range c.nodes {
		n.remove()
	}
}

// empty replaces the nodes by new ones, whose memory no earlier load has grown.
func (c *cluster) empty() {
	c.kill()
	for _, n := range c.nodes {
		check(os.RemoveAll(inWork(n.name)))
	}
	c.start()
}

func (c *cluster) follower() *node {
	if c.nodes[0] == c.leader {
		return c.nodes[1]
	}
	return c.nodes[0]
}

func (c *cluster) revision() int64 { return must(c.Get(ctx, "/none")).Header.Revision }

func (n *node) start(start starter) {
	output := must(os.OpenFile(inWork(n.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))
	defer output.Close()
	n.process = exec.Command(n.command[0], n.command[1:]...)
	n.process.Stderr = output
	n.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(start(n.process))
	if *cgroup != "" {
		check(os.WriteFile(filepath.Join(*cgroup, "cgroup.procs"), []byte(strconv.Itoa(n.process.Process.Pid)), 0))
	}
}

func (n *node) kill() {
	// The process may have ended before, and its status is never a success.
	_ = n.process.Process.Kill()
	_ = n.process.Wait()
}

func (n *node) remove() {
	n.kill()
	if n.link != nil {
		check(n.link.Close())
	}
	check(os.RemoveAll(inWork(n.name)))
}

func (n *node) waitFor(path, text string) {
	for began := time.Now(); !strings.Contains(n.page(path), text); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 30*time.Minute || strings.Contains(n.proc("status"), "State:\tZ") {
			log.Panicf("%s is not ready, see %s", n.name, inWork(n.name+".log"))
		}
	}
}

func (n *node) url() string {
	if n.tls != nil {
		return "https://" + n.client
	}
	return "http://" + n.client
}

// connect returns a client with a connection of its own.
func (n *node) connect() *clientv3.Client {
	if n.tls != nil {
		return must(clientv3.New(clientv3.Config{Endpoints: []string{n.url()}, TLS: n.tls.client}))
	}
	return must(clientv3.NewFromURL(n.client))
}

// page returns the body of an HTTP response, or nothing.
func (n *node) page(path string) string {
	client := http.DefaultClient
	if n.tls != nil {
		client = n.tls.pages
	}
	response, err := client.Get(n.url() + path)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

// proc returns a file of the process below /proc, or nothing.
func (n *node) proc(file string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", n.process.Process.Pid, file))
	return string(text)
}

// cpu returns the CPU time of the process, with that of its ended threads.
func (n *node) cpu() time.Duration {
	var used unix.Timespec
	// The id of the clock, as clock_getcpuclockid(3) computes it.
	check(unix.ClockGettime(^int32(n.process.Process.Pid)<<3|2, &used))
	return time.Duration(used.Nano())
}

// threadTimes returns the CPU time of the threads. Those of a pool have one name, apart from a number.
func (n *node) threadTimes() map[string]time.Duration {
	times := map[string]time.Duration{}
	for _, task := range must(os.ReadDir(fmt.Sprintf("/proc/%d/task", n.process.Process.Pid))) {
		name := strings.TrimRight(n.proc("task/"+task.Name()+"/comm"), " 0123456789\n")
		times[name] += time.Duration(field(n.proc("task/"+task.Name()+"/schedstat"), ""))
	}
	return times
}

// field returns the number after a name at the start of a line, or 0.
func field(text, name string) float64 {
	_, rest, _ := strings.Cut("\n"+text, "\n"+name)
	var number float64
	_, _ = fmt.Sscan(rest, &number)
	return number
}
