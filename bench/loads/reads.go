package main

import (
	"fmt"
	"log"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const pageSize = 500

func get(c *cluster) {
	m := c.measureCalls("get", scaled(40000), writers, func(int) error { return c.pods.readBy(c.Client, c.pods.any()) })
	m.reportRate()
	m.reportCPU()
}

// counting returns a call that checks the count of all pods. It writes first, since a busy cluster never stays at
// one revision.
func (c *cluster) counting(option clientv3.OpOption) func(int) error {
	return func(int) error {
		if _, err := c.Put(ctx, "/other", ""); err != nil {
			return err
		}
		response, err := c.Get(ctx, podPrefix, clientv3.WithPrefix(), option)
		if err == nil && response.Count != int64(*objects) {
			return fmt.Errorf("the count is %d instead of %d", response.Count, *objects)
		}
		return err
	}
}

func count(c *cluster) {
	measure := func(name string, option clientv3.OpOption) string {
		m := c.measureCalls(name, 5, 1, c.counting(option))
		return m.report("CPU for each, ms", m.each(ms(m.cpu)))
	}
	headline(measure("count", clientv3.WithCountOnly()))
	measure("limit=1", clientv3.WithLimit(1))
	measure("first page", clientv3.WithLimit(pageSize))
}

func firstPages(c *cluster) {
	other := c.leader.connect()
	defer other.Close()
	measure := func(name string, n, clients int) *cost {
		m := c.measure(name, func(m *cost) {
			defer m.beside.repeat(5*time.Millisecond, func(int) error {
				return errorOf(other.Get(ctx, c.pods.namespace(0), clientv3.WithPrefix()))
			})()
			m.calls.each(n, clients, c.counting(clientv3.WithLimit(pageSize)))
		})
		headline(m.report("a small list beside, median, ms", quantile(m.beside.latencies, 0.5)))
		return m
	}
	measure("first pages of 1 client", 10, 1)
	m := measure("40 first pages at once", 40, 40)
	m.report("time for all, ms", ms(m.wall))
}

// pages lists all pods at a revision (0: the latest) as kube-apiserver does, and checks each count.
func (c *cluster) pages(revision int64) error {
	end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix))
	shown := time.Now()
	for from, left := podPrefix, *objects; left > 0; {
		if time.Since(shown) > 10*time.Second {
			log.Printf("  %s pods are left", grouped(left))
			shown = time.Now()
		}
		page, err := c.Get(ctx, from, end, clientv3.WithLimit(pageSize), clientv3.WithRev(revision))
		if err != nil {
			return err
		}
		if page.Count != int64(left) || len(page.Kvs) == 0 {
			return fmt.Errorf("the count is %d instead of %d", page.Count, left)
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		from, left = string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", left-len(page.Kvs)
	}
	return nil
}

func measureList(c *cluster, name string, revision int64) string {
	m := c.measure(name, func(m *cost) {
		defer m.beside.repeat(20*time.Millisecond, c.pods.writeAny)()
		m.calls.time(func() error { return c.pages(revision) })
	})
	return m.report("time, s", m.wall.Seconds())
}

func list(c *cluster) { headline(measureList(c, "list in pages of 500", 0)) }

func listPast(c *cluster) {
	past := c.revision()
	prepare(scaled(10000), c.pods.writeAny)
	measureList(c, "list at a past revision", past)
}

func readTxn(c *cluster) {
	const keysEach = 50
	keys := c.newResource("read", 20*keysEach, 256)
	prepare(len(keys.revisions), keys.write)
	m := c.measureCalls("read-only Txn of 50 keys", scaled(3000), 16, func(int) error {
		var gets [keysEach]clientv3.Op
		for i := range gets {
			gets[i] = clientv3.OpGet(keys.key(keys.any()))
		}
		response, err := c.Txn(ctx).Then(gets[:]...).Commit()
		if err != nil {
			return err
		}
		for i, got := range response.Responses {
			if len(got.GetResponseRange().Kvs) != 1 {
				return fmt.Errorf("%s is lost", gets[i].KeyBytes())
			}
		}
		return nil
	})
	m.reportRate()
	headline(m.reportCPU())
}

func unpaged(c *cluster) {
	other := c.leader.connect()
	defer other.Close()
	must(other.Get(ctx, "/none"))
	// The list ends at a key, because a limit would add a count of the rest.
	keys := must(c.Get(ctx, podPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(20001))).Kvs
	end := clientv3.WithRange(string(keys[len(keys)-1].Key))
	m := c.measure("unpaged list of "+grouped(len(keys)-1), func(m *cost) {
		defer m.beside.repeat(2*time.Millisecond, func(int) error { return errorOf(other.Get(ctx, "/none")) })()
		m.calls.time(func() error { return errorOf(c.Get(ctx, podPrefix, end)) })
	})
	headline(m.report("time, ms", ms(m.wall)))
	m.report("slowest get beside, ms", quantile(m.beside.latencies, 1))
}
