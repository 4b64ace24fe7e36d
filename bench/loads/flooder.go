package main

import (
	"context"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc"
)

type flood struct {
	name     string
	prepare  func(*cluster)
	hasUsers bool
	run      func(*flooder)
	help     string
}

var floods = []flood{
	{"transactions", manyKeys, false, rangeTransactions, "200 transactions at once, each of which compares 50,000 keys"},
	{"writes", nothing, false, largeWrites, "300 writes of 200 KB at once"},
	{"lists", manyKeys, false, largeLists, "100 lists and counts of 50,000 keys at once"},
	{"stalled", largeValues, false, stalledReaders, "50 connections that ask for 10 MB and read nothing"},
	{"watches", nothing, false, leakedWatches, "up to 150,000 watches on 300 streams, none of which is cancelled"},
	{"connections", fewConnections, false, manyConnections, "2,000 connections with a watch each, where 500 are free"},
	{"leases", usersWithLeases, true, chosenLeases, "1,000 grants at once, with ids in the range of the quiet user"},
	{"logins", users, true, logins, "64 logins at once, with right and wrong passwords"},
}

// The keys of the flooder.
var floodFrom, floodTo = []byte("flood/"), []byte("flood0")

func nothing(*cluster) {}

func manyKeys(c *cluster) {
	const perCall = 100
	prepare(scaled(500), func(i int) error {
		puts := make([]clientv3.Op, perCall)
		for j := range puts {
			puts[j] = clientv3.OpPut(fmt.Sprintf("flood/%06d", i*perCall+j), randomBytes(100))
		}
		return errorOf(c.Txn(ctx).Then(puts...).Commit())
	})
}

func largeValues(c *cluster) {
	prepare(40, func(i int) error { return errorOf(c.Put(ctx, fmt.Sprint("flood/", i), randomBytes(250_000))) })
}

// fewConnections restarts raftkv with a connection limit that the flood reaches. etcd has no such setting.
func fewConnections(c *cluster) {
	c.isShortOfConnections = true
	if c.store != raftkv {
		return
	}
	c.kill()
	for _, n := range c.nodes {
		// A few more are for the quiet client and the harness.
		n.command = append(n.command, "--max-connections", fmt.Sprint(*crowdSize+scaled(500)+10))
	}
	c.start()
}

func users(c *cluster) {
	must(c.RoleAdd(ctx, "all"))
	must(c.RoleGrantPermission(ctx, "all", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)))
	for user, role := range map[string]string{"root": "root", "quiet": "all", "crowd": "all", "flood": "all"} {
		must(c.UserAdd(ctx, user, password))
		must(c.UserGrantRole(ctx, user, role))
	}
	must(c.AuthEnable(ctx))
}

func usersWithLeases(c *cluster) {
	c.isShortOfLeases = true
	users(c)
}

// A flooder sends calls until its context ends.
type flooder struct {
	context.Context
	node  *node
	calls *series
}

// spread runs workers on connections, and returns when the flood has ended.
func (f *flooder) spread(workers, connections int, work func(connection *grpc.ClientConn, worker int)) {
	open := make([]*grpc.ClientConn, scaled(connections))
	for i := range open {
		open[i] = f.node.dialFrom(f, floodAddress)
	}
	var running sync.WaitGroup
	for i := 0; i < scaled(workers); i++ {
		worker := i
		inBackground(&running, func() { work(open[worker%len(open)], worker) })
	}
	running.Wait()
	<-f.Done()
}

// count makes a call. One that the end of the flood cuts off is not refused.
func (f *flooder) count(call func() error) (err error) {
	f.calls.time(func() error {
		if err = call(); f.hasEnded() {
			return nil
		}
		return err
	})
	return err
}

// hasEnded also looks at the clock, because a store can report the deadline before the context does.
func (f *flooder) hasEnded() bool {
	deadline, _ := f.Deadline()
	return f.Err() != nil || time.Until(deadline) < 10*time.Millisecond
}

// repeat makes one call after another. Without a pause after a refusal, the flooder itself would fill the cores.
func (f *flooder) repeat(call func(i int) error) {
	for i := 0; !f.hasEnded(); i++ {
		if f.count(func() error { return call(i) }) != nil {
			f.pause(100 * time.Millisecond)
		}
	}
}

func (f *flooder) pause(length time.Duration) {
	select {
	case <-f.Done():
	case <-time.After(length):
	}
}

func rangeTransactions(f *flooder) {
	put := &pb.PutRequest{Key: []byte("flood/z"), Value: []byte("1")}
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: floodFrom, RangeEnd: floodTo, Target: pb.Compare_VALUE, Result: pb.Compare_NOT_EQUAL,
			TargetUnion: &pb.Compare_Value{Value: []byte("none")}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}},
	}
	f.spread(200, 10, func(connection *grpc.ClientConn, _ int) {
		f.repeat(func(int) error { return errorOf(pb.NewKVClient(connection).Txn(f, txn)) })
	})
}

func largeWrites(f *flooder) {
	value := []byte(randomBytes(largeBytes))
	f.spread(300, 10, func(connection *grpc.ClientConn, worker int) {
		put := &pb.PutRequest{Key: []byte(fmt.Sprint("flood/", worker)), Value: value}
		f.repeat(func(int) error { return errorOf(pb.NewKVClient(connection).Put(f, put)) })
	})
}

func largeLists(f *flooder) {
	f.spread(100, 10, func(connection *grpc.ClientConn, worker int) {
		list := &pb.RangeRequest{Key: floodFrom, RangeEnd: floodTo, CountOnly: worker%2 == 1}
		// The records are not decoded, which would take more of the cores than the store needs to send them.
		f.repeat(func(int) error { return connection.Invoke(f, rangeMethod, list, &undecoded{}) })
	})
}

const rangeMethod = "/etcdserverpb.KV/Range"

// An undecoded is a response of any type whose bytes are dropped.
type undecoded struct{}

func (*undecoded) Reset()                 {}
func (*undecoded) String() string         { return "" }
func (*undecoded) ProtoMessage()          {}
func (*undecoded) Unmarshal([]byte) error { return nil }

// stalledReaders gives each request up after some seconds, and sends it again.
func stalledReaders(f *flooder) {
	f.spread(50, 50, func(connection *grpc.ClientConn, _ int) {
		f.repeat(func(int) error {
			call, cancel := context.WithCancel(f)
			defer cancel()
			stream, err := connection.NewStream(call, &grpc.StreamDesc{}, rangeMethod)
			if err == nil {
				err = stream.SendMsg(&pb.RangeRequest{Key: floodFrom, RangeEnd: floodTo})
			}
			if err == nil {
				f.pause(4 * time.Second)
			}
			return err
		})
	})
}

func leakedWatches(f *flooder) {
	const perStream = 500
	f.spread(300, 10, func(connection *grpc.ClientConn, worker int) {
		stream, err := pb.NewWatchClient(connection).Watch(f)
		if err != nil {
			return
		}
		go func() {
			for i := 0; i < perStream; i++ {
				// The receiving side reports a failure.
				_ = stream.Send(createWatch(fmt.Sprint("flood/", worker, "/", i)))
			}
		}()
		for i := 0; i < perStream && !f.hasEnded(); i++ {
			// A refused watch leaves the stream open.
			_ = f.count(func() error { return receiveWatch(stream) })
		}
	})
}

// manyConnections keeps a watch open on each connection, and asks again when it is refused or has ended.
func manyConnections(f *flooder) {
	f.spread(2000, 2000, func(connection *grpc.ClientConn, worker int) {
		for ; !f.hasEnded(); f.pause(100 * time.Millisecond) {
			var stream pb.Watch_WatchClient
			err := f.count(func() (err error) {
				if stream, err = pb.NewWatchClient(connection).Watch(f); err != nil {
					return err
				}
				// The receiving side reports a failure.
				_ = stream.Send(createWatch(fmt.Sprint("flood/", worker)))
				return receiveWatch(stream)
			})
			for err == nil {
				_, err = stream.Recv()
			}
		}
	})
}

// chosenLeases grants leases that outlast the flood. Their ids begin with raftkv's hash of the name "quiet".
func chosenLeases(f *flooder) {
	hash := crc32.Checksum([]byte("quiet"), crc32.MakeTable(crc32.Castagnoli))
	last := int64(hash>>3|1<<29) << 32
	user := asUser(f, f.node.dialFrom(f, floodAddress), "flood")
	f.spread(1000, 10, func(connection *grpc.ClientConn, _ int) {
		f.repeat(func(int) error {
			grant := &pb.LeaseGrantRequest{ID: atomic.AddInt64(&last, 1), TTL: 3600}
			return errorOf(pb.NewLeaseClient(connection).LeaseGrant(user, grant))
		})
	})
}

func logins(f *flooder) {
	f.spread(64, 8, func(connection *grpc.ClientConn, worker int) {
		f.repeat(func(i int) error {
			// Wrong passwords go to another name, so that their limit does not refuse the right ones.
			if worker%2 == 1 {
				return errorOf(logIn(f, connection, "root", fmt.Sprint("a wrong password ", worker, " ", i)))
			}
			return errorOf(logIn(f, connection, "flood", password))
		})
	})
}
