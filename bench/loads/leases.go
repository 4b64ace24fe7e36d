package main

import (
	"context"
	"fmt"
	"math/rand"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

func idleLease(c *cluster) {
	c.empty()
	must(c.Grant(ctx, 3600))
	m := c.measure("one idle lease of an hour", func(*cost) { time.Sleep(time.Duration(scaled(20)) * time.Second) })
	m.report("syncs per minute", m.syncs/m.wall.Minutes())
}

func leases(c *cluster) {
	const streams, perSecond, clients = 200, 2000, 100
	c.empty()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ids := make([]int64, streams*scaled(25))
	prepare(len(ids), func(i int) error {
		ids[i] = int64(must(c.Grant(ctx, 600)).ID)
		return nil
	})
	var open [streams]pb.Lease_LeaseKeepAliveClient
	for i := range open {
		open[i] = must(pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx))
	}
	renew := func(i int) error {
		if err := open[i%streams].Send(&pb.LeaseKeepAliveRequest{ID: ids[i]}); err != nil {
			return err
		}
		response, err := open[i%streams].Recv()
		if err == nil && response.TTL <= 0 {
			return fmt.Errorf("lease %d has ended", ids[i])
		}
		return err
	}
	m := c.measure("2,000 renewals per second on 200 streams", func(m *cost) {
		began := time.Now()
		new(series).each(len(ids), streams, func(i int) error {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / perSecond)))
			m.calls.time(func() error { return renew(i) })
			return nil
		})
	})
	headline(m.report("syncs per second", m.syncs/m.wall.Seconds()))
	headline(m.report("median latency, ms", quantile(m.calls.latencies, 0.5)))
	m.reportCPU()

	m = c.measureCalls("renewals of 100 clients in a closed loop", scaled(60000), clients, func(i int) error {
		return renew(i % clients)
	})
	headline(m.reportRate())
	m.report("syncs per second", m.syncs/m.wall.Seconds())
	m.reportCPU()
}

// leasedStart restarts a node with many leased keys. It keeps them for the later rounds.
func leasedStart(c *cluster) {
	const leases, keysEach = 1000, 100
	keys := scaled(4000000)
	if !c.hasLeasedKeys {
		c.empty()
		var ids [leases]clientv3.LeaseID
		for i := range ids {
			ids[i] = must(c.Grant(ctx, 86400)).ID
		}
		prepare(keys/keysEach, func(i int) error {
			var puts [keysEach]clientv3.Op
			for j := range puts {
				key := fmt.Sprintf("session/%016x", rand.Uint64())
				puts[j] = clientv3.OpPut(key, "", clientv3.WithLease(ids[i%leases]))
			}
			return errorOf(c.Txn(ctx).Then(puts[:]...).Commit())
		})
		c.hasLeasedKeys = true
	}
	c.kill()
	c.start()
	c.report("start with "+grouped(keys)+" leased keys: CPU, s", c.cpu().Seconds())
	c.report("start with "+grouped(keys)+" leased keys: memory, MB", c.leader.memoryBytes()/mb)
}
