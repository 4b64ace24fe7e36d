// The loads of bench/etcd-watch-list.sh. Prints one figure per line, as name and value.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const prefix = "/registry/objects/"

var (
	endpoints  = flag.String("endpoints", "", "addresses of the nodes, separated by commas")
	pids       = flag.String("pids", "", "process ids of the nodes, separated by commas")
	keys       = flag.Int("keys", 10000, "number of keys")
	watches    = flag.Int("watches", 1000, "number of watches")
	fanOut     = flag.Int("fan-out", 1, "number of watches that see each key")
	writers    = flag.Int("writers", 64, "number of concurrent puts")
	page       = flag.Int64("page", 500, "keys per page")
	valueBytes = flag.Int("value-bytes", 256, "size of a value")
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func key(index int) string { return fmt.Sprintf("%s%09d", prefix, index) }

func value() string {
	bytes := make([]byte, *valueBytes)
	rand.Read(bytes)
	return string(bytes)
}

// Starts work(0) to work(count-1) on a number of goroutines.
func spread(workers, count int, work func(index int)) *sync.WaitGroup {
	var group sync.WaitGroup
	for worker := 0; worker < workers; worker++ {
		group.Add(1)
		go func(index int) {
			defer group.Done()
			for ; index < count; index += workers {
				work(index)
			}
		}(worker)
	}
	return &group
}

// Returns the resident memory of all nodes.
func memoryMiB() (sum float64) {
	for _, pid := range strings.Split(*pids, ",") {
		pages := strings.Fields(string(must(os.ReadFile("/proc/" + pid + "/statm"))))[1]
		sum += float64(must(strconv.Atoi(pages))*os.Getpagesize()) / (1 << 20)
	}
	return sum
}

// Returns the user and system time of all nodes. Linux reports it in units of 10 ms.
func cpuMs() (sum int) {
	for _, pid := range strings.Split(*pids, ",") {
		fields := strings.Fields(string(must(os.ReadFile("/proc/" + pid + "/stat"))))
		sum += 10 * (must(strconv.Atoi(fields[13])) + must(strconv.Atoi(fields[14])))
	}
	return sum
}

func measure(name string, work func()) {
	cpu, begin := cpuMs(), time.Now()
	work()
	fmt.Printf("%s_ms %d\n%s_cpu_ms %d\n", name, time.Since(begin).Milliseconds(), name, cpuMs()-cpu)
}

// Writes all keys, and returns a client for each node when that node has them.
func load(ctx context.Context, client *clientv3.Client) (nodes []*clientv3.Client) {
	const batch = 100
	spread(4, (*keys+batch-1)/batch, func(number int) {
		var puts []clientv3.Op
		for index := number * batch; index < *keys && len(puts) < batch; index++ {
			puts = append(puts, clientv3.OpPut(key(index), value()))
		}
		must(client.Txn(ctx).Then(puts...).Commit())
	}).Wait()
	for _, endpoint := range client.Endpoints() {
		node := must(clientv3.NewFromURL(endpoint))
		must(node.Get(ctx, key(0)))
		nodes = append(nodes, node)
	}
	return nodes
}

// Divides the keys among the watches, updates each key once, and waits for all events.
func watch(ctx context.Context, client *clientv3.Client, nodes []*clientv3.Client) {
	ranges := *watches / *fanOut
	if ranges < 1 || ranges > *keys {
		log.Fatal("watches divided by fan-out must be between 1 and the number of keys")
	}
	bounds := func(index int) (int, int) {
		return index % ranges * *keys / ranges, (index%ranges + 1) * *keys / ranges
	}
	channels := make([]clientv3.WatchChan, *watches)
	fmt.Printf("before_mib %.1f\n", memoryMiB())
	measure("create", func() {
		spread(len(nodes), *watches, func(index int) {
			first, end := bounds(index)
			channels[index] = nodes[index%len(nodes)].Watch(ctx, key(first),
				clientv3.WithRange(key(end)), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
			if answer := <-channels[index]; !answer.Created {
				log.Fatal("a watch was not created: ", answer.Err())
			}
		}).Wait()
	})
	order := rand.Perm(*keys)
	measure("events", func() {
		readers := spread(*watches, *watches, func(index int) {
			for next, end := bounds(index); next != end; {
				answer, open := <-channels[index]
				if next += len(answer.Events); !open || answer.Err() != nil || next > end {
					log.Fatal("a watch ended or had too many events: ", answer.Err())
				}
			}
		})
		spread(*writers, *keys, func(index int) { must(client.Put(ctx, key(order[index]), value())) }).Wait()
		readers.Wait()
	})
	fmt.Printf("after_mib %.1f\n", memoryMiB())
}

// Lists as kube-apiserver does: at the revision of the first page, from the last key on, on all nodes in turn.
func list(ctx context.Context, client *clientv3.Client) {
	from, revision, seen := prefix, int64(0), 0
	for seen < *keys {
		answer := must(client.Get(ctx, from,
			clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(*page), clientv3.WithRev(revision)))
		remaining := *keys - seen
		if int(answer.Count) != remaining || answer.More != (len(answer.Kvs) < remaining) ||
			string(answer.Kvs[0].Key) != key(seen) {
			log.Fatalf("wrong page after %d keys: count %d, more %t", seen, answer.Count, answer.More)
		}
		if revision == 0 {
			revision = answer.Header.Revision
		}
		seen += len(answer.Kvs)
		from = string(answer.Kvs[len(answer.Kvs)-1].Key) + "\x00"
	}
}

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	client := must(clientv3.NewFromURLs(strings.Split(*endpoints, ",")))
	switch flag.Arg(0) {
	case "watch":
		watch(ctx, client, load(ctx, client))
	case "list":
		load(ctx, client)
		measure("list", func() { list(ctx, client) })
	default:
		log.Fatal("the last argument must be watch or list")
	}
}
