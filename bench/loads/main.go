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
	"path/filepath"
	"regexp"
)

var (
	raftkvBin = flag.String("raftkv", "", "directory with the programs server and kvctl; empty: only etcd")
	etcdBin   = flag.String("etcd", "", "directory with the program etcd; empty: only raftkv")
	work      = flag.String("work", "", "empty directory for data and logs")
	rounds    = flag.Int("rounds", 3, "repetitions of each load")
	objects   = flag.Int("objects", 200000, "number of pods, 2 to 6 KB each")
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
}

var (
	withManifests = &setup{1, manifest}
	withRandom    = &setup{1, randomBytes}
	oneNode       = &setup{1, nil}
	threeNodes    = &setup{3, nil}
)

type load struct {
	name  string
	setup *setup
	run   func(*cluster)
	help  string
}

var loads = []load{
	{"count", withManifests, count, "count_only, limit=1 and a first page of all pods"},
	{"update", withManifests, update, "update transactions on random pods"},
	{"get", withManifests, get, "reads of random pods"},
	{"first-pages", withManifests, firstPages, "small lists beside 1 and 40 clients that read first pages"},
	{"list", withManifests, list, "all pods in pages during updates, at the latest and at a past revision"},
	{"unpaged", withManifests, unpaged, "gets beside a list of 20,000 pods in one response"},
	{"watch", withManifests, watch, "updates with a watch that asks for prev_kv, and catching up with them"},
	{"restart", withManifests, restart, "kill -9, and the time to the first read"},
	{"slow-disk", withManifests, slowDisk, "updates of cold pods with 1 ms for each read; raftkv only, needs strace"},
	{"member", withManifests, member, "a new member receives all data; raftkv only"},
	{"update-random", withRandom, updateRandom, "update transactions with incompressible values"},
	{"fan-out", oneNode, fanOut, "200 updates for 500 and 3,000 watches of one prefix"},
	{"connections", oneNode, connections, "20,000 connections with one watch each"},
	{"leases", oneNode, leases, "2,000 renewals per second on 200 streams; one idle lease"},
	{"new-watches", threeNodes, newWatches, "3,000 new watches on a follower, at once and one after another"},
	{"calls", threeNodes, calls, "puts, gets and update transactions of 256 bytes by 1,000 clients"},
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "floods" {
		floodsMain(os.Args[2:])
		return
	}
	flag.Usage = usage
	flag.Parse()
	chosen := choose("load", loads, flag.Args(), usage)
	if *work == "" || *raftkvBin+*etcdBin == "" || *objects < 100 || *rounds < 1 || *scale <= 0 {
		usage()
	}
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
	for _, store := range []store{raftkv, etcd} {
		if store.directory() != "" {
			c := startCluster(store, same[0].setup.nodes)
			defer c.remove()
			if value := same[0].setup.value; value != nil {
				fill(c, value, same[0].setup == withManifests)
			}
			clusters = append(clusters, c)
		}
	}
	for _, load := range same {
		for round := 1; round <= *rounds; round++ {
			for _, c := range clusters {
				log.Printf("%s, round %d of %d: %s", load.name, round, *rounds, c.store)
				load.run(c)
			}
		}
	}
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
