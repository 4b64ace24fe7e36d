package main

import (
	"log"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

func fill(c *cluster, value func(bytes int) string, isReported bool) {
	log.Printf("creating %s pods: %s", grouped(*objects), c.store)
	pod := func() string { return value(podBytes/2 + rand.Intn(podBytes)) }
	c.pods = &resource{c, podPrefix, pod, make([]atomic.Int64, *objects)}
	m := c.measureCalls("create (one round)", *objects, writers, c.pods.write)
	check(m.calls.failure)
	if isReported {
		m.reportRate()
		m.reportCPU()
	}
}

// Three rounds replace each of 200,000 pods more than once on average, so they pay for compactions too.
func measureUpdates(c *cluster, name string) {
	m := c.measureCalls(name, scaled(80000), writers, c.pods.writeAny)
	m.reportRate()
	m.reportCPU()
	m.report("written for each, KB", m.each(m.written)/kb)
	m.report("memory, MB", m.memory/mb)
}

func update(c *cluster) { measureUpdates(c, "update") }

func updateRandom(c *cluster) { measureUpdates(c, "update, random bytes") }

func restart(c *cluster) {
	c.kill()
	began := time.Now()
	c.start()
	c.report("first read after kill -9, ms", ms(time.Since(began)))
}

// slowDisk models a network disk without a page cache. etcd maps its file, so the delay would not reach it.
func slowDisk(c *cluster) {
	if _, err := exec.LookPath("strace"); err != nil || c.store != raftkv {
		return
	}
	c.kill()
	c.start("strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output", os.DevNull,
		"--trace", "pread64", "--inject", "pread64:delay_enter=1000")
	c.measureCalls("update with 1 ms for each read", scaled(10000), writers, c.pods.writeAny).reportRate()
	c.kill()
	c.start()
}

func member(c *cluster) {
	if c.store != raftkv {
		return
	}
	kvctl := func(arguments ...string) {
		command := exec.Command(filepath.Join(*raftkvBin, "kvctl"), "--endpoints", c.leader.peer)
		command.Args, command.Stderr = append(command.Args, arguments...), os.Stderr
		check(command.Run())
	}
	joiner := newNode(raftkv, 2)
	joiner.command = append(joiner.command, "--join", c.leader.peer)
	joiner.start(nil)
	joiner.waitFor("/status", joiner.name)
	c.settle()
	began := time.Now()
	kvctl("member", "add", joiner.name)
	joiner.waitFor("/health", `"true"`)
	c.report("a new member serves after, s", time.Since(began).Seconds())
	kvctl("member", "remove", joiner.name)
	joiner.kill()
	check(os.RemoveAll(inWork(joiner.name)))
}

// calls also reports the rate at which the node thread of the leader would be busy all the time.
func calls(c *cluster) {
	const clients, connections = 1000, 50
	var all [connections]*clientv3.Client
	for i := range all {
		all[i] = c.leader.connect()
		defer all[i].Close()
	}
	// Each key belongs to one client, so no transaction has a conflict.
	keys := c.newResource("leases", 10*clients, 256)
	prepare(len(keys.revisions), keys.write)
	for _, kind := range []struct {
		name string
		call func(client *clientv3.Client, i int) error
	}{
		{"update transaction", keys.writeBy},
		{"get", keys.readBy},
		{"put", func(client *clientv3.Client, i int) error { return errorOf(client.Put(ctx, keys.key(i), keys.value())) }},
	} {
		m := c.measureCalls("three nodes, 256 bytes, "+kind.name, scaled(100000), clients, func(i int) error {
			return kind.call(all[i%connections], i%len(keys.revisions))
		})
		m.reportRate()
		m.reportCPU()
		if busy := m.threads["node"]; busy > 0 {
			m.report("ceiling per second (calculated)", 1/m.each(busy.Seconds()))
		}
	}
}
