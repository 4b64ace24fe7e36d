package main

import (
	"log"
	"math/rand"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"golang.org/x/sys/unix"
)

// fill creates the pods in transactions of up to 100 pods and 1 MB.
func fill(c *cluster) {
	n, batch := *objects/c.setup.fewer, 100
	if most := mb / *maxBytes; most < batch {
		batch = most
	}
	log.Printf("creating %s pods: %s", grouped(n), c.store)
	var created, bytes atomic.Int64
	pod := func() string { return c.setup.value(*minBytes + rand.Intn(*maxBytes-*minBytes+1)) }
	c.pods = &resource{c, podPrefix, pod, make([]atomic.Int64, n)}
	create := func(first int) error {
		var puts []clientv3.Op
		for i := first; i < first+batch && i < n; i++ {
			puts = append(puts, clientv3.OpPut(c.pods.key(i), pod()))
		}
		response, err := c.Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return err
		}
		for i, put := range puts {
			c.pods.revisions[first+i].Store(response.Header.Revision)
			bytes.Add(int64(len(put.ValueBytes())))
		}
		created.Add(int64(len(puts)))
		return nil
	}
	defer everyTenSeconds(func() {
		log.Printf("  %s pods, %s MB on disk", grouped(int(created.Load())), format(c.leader.diskBytes()/mb))
	})()
	m := c.measure("creation in batches (one round)", func(m *cost) {
		new(series).each((n+batch-1)/batch, 8, func(i int) error {
			// A failed batch counts and is repeated, because the later loads need all pods.
			for attempt := 1; m.calls.time(func() error { return create(i * batch) }) != nil; attempt++ {
				if attempt == 60 {
					log.Fatalf("%s takes no more pods, see %s", c.store, inWork(c.leader.name+".log"))
				}
				time.Sleep(time.Second)
			}
			return nil
		})
	})
	if c.setup == withManifests {
		m.report("values, MB", float64(bytes.Load())/mb)
		m.report("time, s", m.wall.Seconds())
		m.report("memory, MB", m.memory/mb)
		m.report("size on disk after it, MB", c.leader.diskBytes()/mb)
	}
	c.logSizes()
	c.idleSince = time.Now()
}

// Three rounds replace each of 200,000 pods more than once on average, so they pay for compactions too.
func measureUpdates(c *cluster, name string) (rate, cpu, written, memory string) {
	m := c.measureCalls(name, scaled(70000/c.setup.fewer), writers, c.pods.writeAny)
	return m.reportRate(), m.reportCPU(),
		m.report("written for each, KB", m.each(m.written)/kb), m.report("memory, MB", m.memory/mb)
}

func update(c *cluster) {
	rate, cpu, _, memory := measureUpdates(c, "update")
	headline(rate)
	headline(cpu)
	headline(memory)
}

// A young node also writes zeros for its first segments of the log, so updates that are not measured precede the first round.
func updateRandom(c *cluster) {
	if !c.isWarm {
		prepare(scaled(100000), c.pods.writeAny)
		c.isWarm = true
	}
	_, _, written, _ := measureUpdates(c, "update, random bytes")
	headline(written)
}

// slowDisk models a network disk without a page cache. etcd maps its file, so the delay would not reach it.
func slowDisk(c *cluster) {
	if c.store != raftkv {
		return
	}
	restartWith := func(starter starter) {
		c.kill()
		c.starter = starter
		c.start()
	}
	defer restartWith(c.starter)
	restartWith(delaying(time.Millisecond, unix.SYS_PREAD64))
	c.measureCalls("update with 1 ms for each read", scaled(10000), writers, c.pods.writeAny).reportRate()
}

// calls spreads its clients over all nodes, as clients with a list of endpoints do. It also reports the rate at which
// the node thread of the leader would be busy all the time.
func calls(c *cluster) {
	const clients, connections = 1000, 51
	var all [connections]*clientv3.Client
	for i := range all {
		all[i] = c.nodes[i%len(c.nodes)].connect()
		defer all[i].Close()
	}
	// Each call has a key of its own, so no transaction has a conflict.
	keys := c.newResource("leases", scaled(100000), 256)
	prepare(len(keys.revisions), keys.write)
	for _, kind := range []struct {
		name string
		call func(client *clientv3.Client, i int) error
	}{
		{"update transaction", keys.writeBy},
		{"get", keys.readBy},
		{"put", keys.putBy},
	} {
		m := c.measureCalls("three nodes, 256 bytes, gRPC with 1,000 clients at all nodes, "+kind.name, len(keys.revisions), clients, func(i int) error {
			return kind.call(all[i%connections], i)
		})
		m.reportRate()
		headline(m.reportCPU())
		if busy := m.threads["node"]; busy > 0 {
			m.report("ceiling per second (calculated)", 1/m.each(busy.Seconds()))
		}
	}
}
