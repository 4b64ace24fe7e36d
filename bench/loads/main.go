// Loads compares raftkv and etcd under the loads of a large Kubernetes cluster, with etcd's own client. It starts
// the servers on loopback, lets the stores take turns, and prints medians as a Markdown table.
// bench/large-cluster.sh builds and runs it. With the first argument "floods" it is the program of bench/floods.sh.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"syscall"
	"time"
)

var (
	raftkvBin = flag.String("raftkv", "", "directory with the programs server and kvctl; empty: only etcd")
	etcdBin   = flag.String("etcd", "", "directory with the program etcd; empty: only raftkv")
	formerBin = flag.String("former", "", "directory with the program server of another build of raftkv, for a third column")
	valkey    = flag.String("valkey", "", "the program valkey-server, for the load native; kvbench then needs the feature redis")
	work      = flag.String("work", "", "empty directory for data and logs")
	rounds    = flag.Int("rounds", 3, "repetitions of each load")
	objects   = flag.Int("objects", 200000, "number of pods")
	minBytes  = flag.Int("min-bytes", 2000, "size of the smallest pods, at least 2000")
	maxBytes  = flag.Int("max-bytes", 6000, "size of the largest pods, at most 1000000")
	summary   = flag.Bool("summary", false, "print only the table of the README, and by default run only its loads")
	kvbench   = flag.String("kvbench", "", "the program kvbench; default: in the directory of -raftkv")
	roundTrip = flag.Duration("round-trip", 30*time.Millisecond, "delay of the links of distance and large-put")
	syncDelay = flag.Duration("sync", 2*time.Millisecond, "time that distance adds to each sync")
	idleTime  = flag.Duration("idle", 30*time.Second, "length of the load idle")
	scale     = flag.Float64("scale", 1, "factor for the numbers of calls, watches and connections")
	cgroup    = flag.String("cgroup", "", "directory of a control group for the servers, to limit their memory")
	threads   = flag.Bool("threads", false, "also print the CPU time of each thread of raftkv")
	ctx       = context.Background()
)

// A setup is the state that the servers have before a load. Loads with the same setup share their servers.
type setup struct {
	nodes int
	// Makes the values of the pods; nil for an empty store.
	value func(bytes int) string
	// Divisor of -objects.
	fewer int
	// Delays between the nodes, and before each sync.
	roundTrip, sync time.Duration
	hasTLS          bool
}

var (
	withManifests = &setup{nodes: 1, value: manifest, fewer: 1}
	withRandom    = &setup{nodes: 1, value: randomBytes, fewer: 4}
	oneNode       = &setup{nodes: 1}
	threeNodes    = &setup{nodes: 3}
	withTLS       = &setup{nodes: 3, hasTLS: true}
	// The flags give its delays.
	threeZones = &setup{nodes: 3}
	farApart   = &setup{nodes: 3, roundTrip: 900 * time.Millisecond}
)

type traits int

const (
	inSummary traits = 1 << iota
	// A second round would have nothing to do.
	oneRound
)

type load struct {
	name   string
	setup  *setup
	traits traits
	run    func(*cluster)
	help   string
}

var loads = []load{
	{"update", withManifests, inSummary, update, "update transactions on random pods"},
	{"idle", withManifests, inSummary | oneRound, idle, "memory some time after the previous load"},
	{"count", withManifests, inSummary, count, "count_only, limit=1 and a first page of all pods"},
	{"get", withManifests, 0, get, "reads of random pods"},
	{"first-pages", withManifests, inSummary, firstPages, "small lists beside 1 and 40 clients that read first pages"},
	{"list", withManifests, inSummary, list, "all pods in pages during updates"},
	{"list-past", withManifests, 0, listPast, "the same at a past revision"},
	{"unpaged", withManifests, inSummary, unpaged, "gets beside a list of 20,000 pods in one response"},
	{"watch", withManifests, 0, watch, "updates with a watch that asks for prev_kv, and catching up with them"},
	{"compact", withManifests, inSummary | oneRound, compact, "compaction of all history, and the size on disk after it"},
	{"restart", withManifests, inSummary, restart, "kill -9, and the time to the first read"},
	{"slow-disk", withManifests, 0, slowDisk, "updates of cold pods with 1 ms for each read; raftkv only"},
	{"backup", withManifests, 0, backup, "a backup during updates; its bytes are counted and not stored"},
	{"member", withManifests, 0, member, "a new member receives all data during updates; raftkv only"},
	{"update-random", withRandom, inSummary, updateRandom, "updates of a quarter of the pods, with incompressible values"},
	{"read-txn", oneNode, inSummary, readTxn, "transactions that read 50 keys"},
	{"large-put", oneNode, inSummary, largePut, "puts of 1 MB from a distant client"},
	{"fan-out", oneNode, inSummary, fanOut, "200 updates for 500 and 3,000 watches of one prefix"},
	{"connections", oneNode, 0, connections, "20,000 connections with one watch each"},
	{"idle-lease", oneNode, 0, idleLease, "syncs for one idle lease"},
	{"leases", oneNode, inSummary, leases, "2,000 renewals per second on 200 streams; 100 clients in a closed loop"},
	{"leased-start", oneNode, 0, leasedStart, "CPU and memory for the start of a node with 4 million leased keys"},
	{"native", threeNodes, inSummary, native, "puts and gets of kvbench in the protocol of each store, on 16 to 1,024 connections"},
	{"watched-key", threeNodes, inSummary, watchedKey, "puts of a quiet client beside 2,000 connections that watch one key"},
	{"new-watches", threeNodes, inSummary, newWatches, "3,000 new watches on a follower, at once and one after another"},
	{"calls", threeNodes, inSummary, calls, "puts, gets and update transactions of 256 bytes by 1,000 clients at all nodes"},
	{"native-tls", withTLS, inSummary, nativeWithTLS, "puts and gets of kvbench with TLS and a connection for each client; raftkv only"},
	{"reconnects", withTLS, inSummary, reconnects, "puts of a quiet client while 2,000 clients connect at once with TLS"},
	{"distance", threeZones, inSummary, distance, "gets and puts of 64 callers with pauses, over slow links and syncs"},
	{"far", farApart, inSummary, farFollower, "a put at a follower with 900 ms between the nodes"},
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "floods" {
		floodsMain(os.Args[2:])
		return
	}
	if len(os.Args) > 1 && os.Args[1] == "crowd" {
		crowdMain(os.Args[2:])
		return
	}
	flag.Usage = usage
	flag.Parse()
	if *work == "" || *raftkvBin+*etcdBin == "" || *objects < 100 || *rounds < 1 || *scale <= 0 ||
		*minBytes < 2000 || *maxBytes < *minBytes || *maxBytes > mb || *roundTrip < 0 || *syncDelay < 0 {
		usage()
	}
	if *kvbench == "" {
		*kvbench = filepath.Join(*raftkvBin, "kvbench")
	}
	threeZones.roundTrip, threeZones.sync = *roundTrip, *syncDelay
	// The client shares the cores with the servers.
	debug.SetGCPercent(400)
	go printTableOnSignal()
	chosen := chooseLoads()
	for len(chosen) > 0 {
		same := 1
		for same < len(chosen) && chosen[same].setup == chosen[0].setup {
			same++
		}
		runTogether(chosen[:same])
		chosen = chosen[same:]
	}
	printTable()
	if failedCalls > 0 {
		log.Fatalf("%d calls to raftkv failed", failedCalls)
	}
}

func chooseLoads() (chosen []load) {
	for _, l := range choose("load", loads, flag.Args(), usage) {
		if *summary && flag.NArg() == 0 && l.traits&inSummary == 0 {
			continue
		}
		if l.name == "native" || l.name == "watched-key" || l.setup == withTLS {
			checkKvbench()
		}
		chosen = append(chosen, l)
	}
	return chosen
}

// printTableOnSignal keeps the figures of a run that is cut short.
func printTableOnSignal() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	<-signals
	printTable()
	os.Exit(130)
}

func (l load) label() string { return l.name }

// choose returns the named loads or floods, or all of them. An unknown name ends the program with its usage.
func choose[T interface{ label() string }](kind string, all []T, names []string, usage func()) (chosen []T) {
	if len(names) == 0 {
		return all
	}
	for _, name := range names {
		before := len(chosen)
		for _, one := range all {
			if one.label() == name {
				chosen = append(chosen, one)
			}
		}
		if len(chosen) == before {
			fmt.Fprintf(os.Stderr, "unknown %s %q\n", kind, name)
			usage()
		}
	}
	return chosen
}

// runTogether runs loads that have the same setup.
func runTogether(same []load) {
	var clusters []*cluster
	for _, store := range []store{raftkv, etcd, former} {
		if store.directory() != "" {
			c := startCluster(store, same[0].setup)
			defer c.remove()
			if c.setup.value != nil {
				fill(c)
			}
			clusters = append(clusters, c)
		}
	}
	for _, load := range same {
		for round := 1; round == 1 || round <= *rounds && load.traits&oneRound == 0; round++ {
			for _, c := range clusters {
				log.Printf("%s, round %d: %s", load.name, round, c.store)
				load.attempt(c)
				c.logSizes()
			}
		}
	}
}

// attempt counts the end of a load by an error as a failed call, so that the other loads still run.
func (l load) attempt(c *cluster) {
	defer func() {
		if failure := recover(); failure != nil {
			c.reportFailures(l.name, 1, failure)
		}
		c.idleSince = time.Now()
	}()
	l.run(c)
}

func usage() {
	fmt.Fprintln(os.Stderr, "usage: bench/large-cluster.sh [FLAG...] [LOAD...]")
	flag.PrintDefaults()
	fmt.Fprintln(os.Stderr, "loads (default: all):")
	for _, load := range loads {
		fmt.Fprintf(os.Stderr, "  %-14s %s\n", load.name, load.help)
	}
	os.Exit(2)
}

// scaled applies -scale to a number of calls.
func scaled(n int) int { return int(float64(n-1)**scale) + 1 }

var digitGroup = regexp.MustCompile(`(\d)(\d{3})(,|$)`)

// grouped formats a number with commas between the thousands.
func grouped(n int) string {
	text := fmt.Sprint(n)
	for digitGroup.MatchString(text) {
		text = digitGroup.ReplaceAllString(text, "$1,$2$3")
	}
	return text
}

func inWork(name string) string { return filepath.Join(*work, name) }

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func errorOf[T any](_ T, err error) error { return err }
