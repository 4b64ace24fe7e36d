package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"time"
)

const bystanderConnections = 2000

// quietPuts reports the latency of a client of etcd's API that writes 100 times a second, while something else happens. A late
// put delays no later one, so a pause of the server counts for each put that it hits.
func (c *cluster) quietPuts(name string, meanwhile func()) float64 {
	var own time.Duration
	m := c.measure(name, func(m *cost) {
		var calls sync.WaitGroup
		stop := new(series).repeat(10*time.Millisecond, func(int) error {
			inBackground(&calls, func() { m.calls.time(func() error { return errorOf(c.Put(ctx, "/quiet", "")) }) })
			return nil
		})
		own = ownCPU()
		meanwhile()
		own = ownCPU() - own
		stop()
		calls.Wait()
	})
	p99 := quantile(m.calls.latencies, 0.99)
	headline(m.report("99th percentile, ms", p99))
	m.report("share of the load in the CPU, %", 100*ms(own)/ms(own+m.cpu))
	return p99
}

// ownCPU returns the CPU time of this process and of the programs that have ended.
func ownCPU() (sum time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var usage syscall.Rusage
		check(syscall.Getrusage(who, &usage))
		sum += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	return sum
}

// watchedKey uses native watches, so it leaves out etcd. Their key changes 5 times a second.
func watchedKey(c *cluster) {
	if c.store == etcd {
		return
	}
	n, length := fmt.Sprint(scaled(bystanderConnections)), time.Duration(scaled(8000))*time.Millisecond
	alone := c.quietPuts("puts of a quiet client", func() { time.Sleep(length) })
	watchers := exec.Command(*kvbench, "watch", "--endpoints", c.leader.peer, "--watchers", n, "--connections", n, "--rate", "5",
		"--duration", fmt.Sprint(length.Milliseconds()+2000, "ms"))
	watchers.Stdout, watchers.Stderr = os.Stderr, os.Stderr
	check(watchers.Start())
	c.leader.waitFor("/metrics", "\nraftkv_watches "+n+"\n")
	name := "puts of a quiet client beside " + n + " connections that watch one key"
	beside := c.quietPuts(name, func() { time.Sleep(length) })
	check(watchers.Wait())
	headline(c.report(name+": ratio to the puts alone", beside/alone))
}

// reconnects lets all clients connect at once and read a key. The quiet client keeps a lease of 3 s alive meanwhile.
func reconnects(c *cluster) {
	n := scaled(bystanderConnections)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lease := must(c.Grant(ctx, 3))
	renewals := must(c.KeepAlive(ctx, lease.ID))
	go func() {
		for range renewals {
		}
	}()
	name := "puts of a quiet client while " + grouped(n) + " clients connect with TLS"
	c.quietPuts(name, func() {
		// In this process the crowd would delay the quiet client, whatever the server does.
		crowd := exec.Command(must(os.Executable()), "crowd", fmt.Sprint(n), c.leader.client, c.leader.tls.directory)
		crowd.Stderr = os.Stderr
		began := time.Now()
		check(crowd.Run())
		c.report(name+": time until all have read, s", time.Since(began).Seconds())
	})
	if c.store != etcd {
		c.quietPuts(name+" and the native protocol", func() {
			c.bench("get", 0, "--clients", fmt.Sprint(n), "--connections", fmt.Sprint(n), "--operations", fmt.Sprint(n), "--preload", "never")
		})
	}
	left := must(c.TimeToLive(ctx, lease.ID))
	if left.TTL < 0 {
		c.reportFailures(name, 1, "the lease has ended")
	}
	if left.RaftTerm != lease.RaftTerm {
		c.reportFailures(name, 1, "there was an election")
	}
}

// crowdMain is the program of those clients. Its arguments are their number, the server, and the directory of the certificates.
func crowdMain(arguments []string) {
	n, server := must(strconv.Atoi(arguments[0])), &node{client: arguments[1], tls: authorityIn(arguments[2])}
	var connects series
	connects.each(n, n, func(int) error { return errorOf(server.connect().Get(ctx, "/none")) })
	check(connects.failure)
}
