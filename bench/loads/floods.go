package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// The clients differ in their source addresses.
const (
	quietAddress = "127.0.0.2"
	floodAddress = "127.0.0.3"
	password     = "benchmark"
)

var (
	floodFlags = flag.NewFlagSet("floods", flag.ExitOnError)
	duration   = floodFlags.Duration("duration", 8*time.Second, "length of each flood")
	aftermath  = floodFlags.Duration("after", time.Second, "time for which the quiet client continues after a flood")
	nodeCount  = floodFlags.Int("nodes", 3, "nodes of each store")
	crowdSize  = floodFlags.Int("crowd", 1000, "further clients, each with its own address and one read per second")
)

// A verdict is what the quiet client and the operator have noticed of one flood.
type verdict struct {
	quiet, flood series
	lock         string
	// Time until kvctl top named the flooder, or the reason why it did not.
	named string
}

func floodsMain(arguments []string) {
	for _, name := range []string{"raftkv", "etcd", "work", "scale"} {
		shared := flag.Lookup(name)
		floodFlags.Var(shared.Value, name, shared.Usage)
	}
	floodFlags.Usage = floodsUsage
	check(floodFlags.Parse(arguments))
	chosen := choose("flood", floods, floodFlags.Args(), floodsUsage)
	if *work == "" || *raftkvBin+*etcdBin == "" || *duration <= 0 || *aftermath < 0 || *nodeCount < 1 ||
		*crowdSize < 0 || *crowdSize > 60000 || *scale <= 0 {
		floodsUsage()
	}
	table := "| flood | store | calls of the flood | refused | quiet calls | failed | lock | 99th percentile | named by top |\n" +
		"|---|---|---|---|---|---|---|---|---|\n"
	isHarmed := false
	for _, f := range chosen {
		for _, store := range []store{raftkv, etcd} {
			if store.directory() == "" {
				continue
			}
			log.Printf("%s: %s", f.name, store)
			v := f.endure(store)
			table += fmt.Sprintf("| %s | %s | %s | %s | %s | %s | %s | %s ms | %s |\n", f.name, store,
				grouped(len(v.flood.latencies)), grouped(v.flood.failures),
				grouped(len(v.quiet.latencies)), grouped(v.quiet.failures),
				v.lock, format(quantile(v.quiet.latencies, 0.99)), v.named)
			if v.quiet.failures > 0 {
				log.Printf("  last failure of the quiet client: %v", v.quiet.failure)
			}
			isHarmed = isHarmed || store == raftkv && (v.quiet.failures > 0 || v.lock != "kept")
		}
	}
	fmt.Print(table)
	if isHarmed {
		log.Fatal("the quiet client of raftkv had a failed call or lost its lock")
	}
}

func (f flood) label() string { return f.name }

func floodsUsage() {
	fmt.Fprintln(os.Stderr, "usage: bench/floods.sh [FLAG...] [FLOOD...]")
	floodFlags.PrintDefaults()
	fmt.Fprintln(os.Stderr, "floods (default: all):")
	for _, f := range floods {
		fmt.Fprintf(os.Stderr, "  %-13s %s\n", f.name, f.help)
	}
	os.Exit(2)
}

// endure runs the flood on a new cluster, because a store can stay busy long after one.
func (f flood) endure(store store) *verdict {
	c := startCluster(store, &setup{nodes: *nodeCount})
	defer c.remove()
	f.prepare(c)
	v := &verdict{}
	everybody, leave := context.WithCancel(ctx)
	defer leave()
	gatherCrowd(everybody, c.leader, f.hasUsers)
	quiet := newQuiet(everybody, c.leader, f.hasUsers)
	if c.isShortOfConnections {
		quiet.connectsTo = c.leader
	}
	quiet.takesLocks = c.isShortOfLeases
	stopQuiet := quiet.start(&v.quiet)

	flooding, end := context.WithTimeout(ctx, *duration)
	defer end()
	var top sync.WaitGroup
	if store == raftkv {
		inBackground(&top, func() { v.named = timeToName(flooding, c.leader, f.hasUsers) })
	}
	f.run(&flooder{flooding, c.leader, &v.flood})
	time.Sleep(*aftermath)
	stopQuiet()
	top.Wait()
	v.lock = quiet.lockState()
	return v
}

// timeToName runs kvctl top until its first client is the flooder.
func timeToName(flooding context.Context, n *node, hasUsers bool) string {
	arguments := []string{"--endpoints", n.peer, "top", "--by", "address"}
	if hasUsers {
		arguments = append(arguments, "--user", "root:"+password)
	}
	for began := time.Now(); flooding.Err() == nil; time.Sleep(200 * time.Millisecond) {
		output, err := exec.Command(filepath.Join(*raftkvBin, "kvctl"), arguments...).CombinedOutput()
		if err != nil {
			log.Printf("  kvctl top: %v: %s", err, output)
			return "failed"
		}
		if firstClient(string(output)) == floodAddress {
			return fmt.Sprintf("%.1f s", time.Since(began).Seconds())
		}
	}
	return "not named"
}

// firstClient returns the last column of the first row.
func firstClient(table string) string {
	_, rows, _ := strings.Cut(table, "\n")
	row, _, _ := strings.Cut(rows, "\n")
	return row[strings.LastIndex(row, " ")+1:]
}

func inBackground(group *sync.WaitGroup, body func()) {
	group.Add(1)
	go func() {
		defer group.Done()
		body()
	}()
}
