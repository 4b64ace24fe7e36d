package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc/metadata"
)

const watchTimeout = 3 * time.Minute

// expect creates a watch of a prefix. The channel reports when that many events have arrived in order.
func (c *cluster) expect(ctx context.Context, prefix string, events int, options ...clientv3.OpOption) <-chan error {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	responses := c.Watch(ctx, prefix, append(options, clientv3.WithPrefix())...)
	receive := func() (err error) {
		defer cancel()
		var last int64
		for response := range responses {
			for _, event := range response.Events {
				if event.Kv.ModRevision <= last {
					return fmt.Errorf("revision %d follows %d", event.Kv.ModRevision, last)
				}
				last = event.Kv.ModRevision
			}
			if events, err = events-len(response.Events), response.Err(); events <= 0 {
				return nil
			}
		}
		return fmt.Errorf("%d events are missing (%v)", events, err)
	}
	done := make(chan error, 1)
	go func() { done <- receive() }()
	return done
}

func watch(c *cluster) {
	n, from := scaled(20000), clientv3.WithRev(c.revision()+1)
	m := c.measure("update, watched with prev_kv", func(m *cost) {
		done := c.expect(ctx, podPrefix, n, clientv3.WithPrevKV())
		m.calls.each(n, writers, c.pods.writeAny)
		m.beside.time(func() error { return <-done })
	})
	m.reportCPU()
	m.report("read from the disk, MB", m.read/mb)
	m = c.measureCalls("catching up with "+grouped(n)+" events, prev_kv", 1, 1, func(int) error {
		return <-c.expect(ctx, podPrefix, n, from, clientv3.WithPrevKV())
	})
	m.report("CPU, ms", ms(m.cpu))
}

func fanOut(c *cluster) {
	const updates = 200
	measure := func(watches, streams int, name string) (cpu, memory string) {
		c.empty()
		routes, done := c.newResource("routes", updates, podBytes), make([]<-chan error, watches)
		for i := range done {
			// The client opens one stream for each distinct metadata.
			own := metadata.AppendToOutgoingContext(ctx, "stream", fmt.Sprint(i%streams))
			done[i] = c.expect(own, routes.prefix, updates)
		}
		m := c.measure(grouped(watches)+" watches of one prefix, "+name, func(m *cost) {
			prepare(updates, routes.write)
			m.calls.each(watches, 1, func(i int) error { return <-done[i] })
		})
		return m.report("CPU, ms", ms(m.cpu)), m.report("memory, MB", m.memory/mb)
	}
	if !*summary {
		measure(scaled(500), 1, "one stream")
		measure(scaled(3000), 1, "one stream")
	}
	cpu, memory := measure(scaled(3000), scaled(3000), "a stream each")
	headline(cpu)
	headline(memory)
}

// openWatches sends requests for n watches on a new stream without waiting, and receives their confirmations.
func openWatches(ctx context.Context, client *clientv3.Client, n int) error {
	stream, err := pb.NewWatchClient(client.ActiveConnection()).Watch(ctx)
	if err != nil {
		return err
	}
	go func() {
		for i := 0; i < n; i++ {
			create := &pb.WatchCreateRequest{Key: []byte(fmt.Sprint("/watched/", i))}
			// The receiving side reports the failure.
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
	}()
	for i := 0; i < n; i++ {
		if response, err := stream.Recv(); err != nil || !response.Created || response.Canceled {
			return fmt.Errorf("no watch: %v, %v", response, err)
		}
	}
	return nil
}

func newWatches(c *cluster) {
	client, n := c.follower().connect(), scaled(3000)
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	name := grouped(n) + " new watches on a follower, "
	m := c.measureCalls(name+"at once", 1, 1, func(int) error { return openWatches(ctx, client, n) })
	headline(m.report("time, ms", ms(m.wall)))
	m = c.measureCalls(name+"one after another", n, 1, func(i int) error {
		response := <-client.Watch(ctx, fmt.Sprint("/watched/", i), clientv3.WithCreatedNotify())
		if !response.Created {
			return fmt.Errorf("no watch: %v", response.Err())
		}
		return nil
	})
	headline(m.report("time, ms", ms(m.wall)))
}

// connections opens fewer than 20,000 if the limit of open files requires it.
func connections(c *cluster) {
	var files syscall.Rlimit
	check(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files))
	n := scaled(20000)
	if most := int(files.Max) * 9 / 10; most < n {
		n = most
	}
	c.empty()
	all := make([]*clientv3.Client, n)
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	m := c.measureCalls(grouped(n)+" connections with a watch", n, 256, func(i int) error {
		all[i] = c.leader.connect()
		return openWatches(ctx, all[i], 1)
	})
	m.report("CPU, ms", ms(m.cpu))
	m.report("memory, MB", m.memory/mb)
	// The server closes first, so that its port waits out the connections, not 20,000 ports of the client.
	c.empty()
	for _, client := range all {
		_ = client.Close()
	}
}
