package main

import (
	"context"
	"fmt"
	"math/rand"
	"time"

	"go.etcd.io/etcd/clientv3"
)

// paced lets each caller make n calls, with pauses of 100 ms on average. So the servers wait more than they compute.
func (c *cluster) paced(name string, n int, call func(caller int) error) {
	m := c.measure(name, func(m *cost) {
		new(series).each(n*writers, writers, func(i int) error {
			time.Sleep(time.Duration(rand.Int63n(int64(200 * time.Millisecond))))
			m.calls.time(func() error { return call(i % writers) })
			return nil
		})
	})
	headline(m.report("median, ms", quantile(m.calls.latencies, 0.5)))
	m.report("99th percentile, ms", quantile(m.calls.latencies, 0.99))
	m.report("syncs of all nodes for each", m.each(m.syncs))
}

func distance(c *cluster) {
	keys := c.newResource("distant", writers, 256)
	prepare(writers, keys.write)
	for _, at := range []struct {
		role string
		node *node
	}{{"the leader", c.leader}, {"a follower", c.follower()}} {
		client := at.node.connect()
		defer client.Close()
		name := fmt.Sprintf(" at %s, %v between nodes, syncs of %v", at.role, *roundTrip, *syncDelay)
		c.paced("get"+name, scaled(12), func(i int) error { return keys.readBy(client, i) })
		c.paced("put"+name, scaled(12), func(i int) error { return keys.putBy(client, i) })
	}
}

func largePut(c *cluster) {
	link := newLink(c.leader.client, *roundTrip)
	defer link.Close()
	client := must(clientv3.NewFromURL(link.Addr().String()))
	defer client.Close()
	value := randomBytes(mb)
	put := func(int) error { return errorOf(client.Put(ctx, "/large", value)) }
	// etcd widens its windows during the first calls of a connection.
	m := c.measureCalls(fmt.Sprintf("first puts of 1 MB from a client %v away", *roundTrip), 3, 1, put)
	m.report("time for three, ms", ms(m.wall))
	m = c.measureCalls(fmt.Sprintf("put of 1 MB from a client %v away", *roundTrip), scaled(15), 1, put)
	headline(m.report("median, ms", quantile(m.calls.latencies, 0.5)))
}

func farFollower(c *cluster) {
	client := c.follower().connect()
	defer client.Close()
	put := func(int) error {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		return errorOf(client.Put(ctx, "/far", ""))
	}
	m := c.measureCalls(fmt.Sprintf("put at a follower, %v between nodes", farApart.roundTrip), 1, 1, put)
	if m.calls.failures == 0 {
		headline(m.report("time, ms", ms(m.wall)))
	}
}
