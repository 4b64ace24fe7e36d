package main

import (
	"context"
	"fmt"
	"math"
	"net"
	"sync"
	"time"

	lockpb "go.etcd.io/etcd/etcdserver/api/v3lock/v3lockpb"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

const (
	leaseSeconds = 5
	callTimeout  = 5 * time.Second
	ticksPerSec  = 20
	largeBytes   = 200_000
)

// dialFrom opens a connection from a source address, until the context ends. Unlike etcd's client it repeats no
// call, so each failure is seen.
func (n *node) dialFrom(ctx context.Context, source string) *grpc.ClientConn {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", address)
	}
	connection := must(grpc.Dial(n.client, grpc.WithInsecure(), grpc.WithContextDialer(dial),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32))))
	go func() {
		<-ctx.Done()
		_ = connection.Close()
	}()
	return connection
}

func logIn(ctx context.Context, connection *grpc.ClientConn, user, password string) (*pb.AuthenticateResponse, error) {
	return pb.NewAuthClient(connection).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})
}

// asUser returns a context whose calls carry the token of a user.
func asUser(ctx context.Context, connection *grpc.ClientConn, user string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "token", must(logIn(ctx, connection, user, password)).Token)
}

// gatherCrowd connects the further clients, which read once a second until the context ends.
func gatherCrowd(ctx context.Context, n *node, hasUsers bool) {
	if hasUsers {
		ctx = asUser(ctx, n.dialFrom(ctx, "127.0.0.1"), "crowd")
	}
	prepare(*crowdSize, func(i int) error {
		kv := pb.NewKVClient(n.dialFrom(ctx, fmt.Sprintf("127.1.%d.%d", i/250, i%250+1)))
		read := func() error { return errorOf(kv.Range(ctx, &pb.RangeRequest{Key: []byte("crowd")})) }
		go func() {
			time.Sleep(time.Second * time.Duration(i) / time.Duration(*crowdSize))
			for ; ctx.Err() == nil; time.Sleep(time.Second) {
				// Only the calls of the quiet client are judged.
				_ = read()
			}
		}()
		return read()
	})
}

// A quiet is the client that must not notice a flood.
type quiet struct {
	ctx        context.Context
	connection *grpc.ClientConn
	kv         pb.KVClient
	hasUsers   bool
	lease      int64
	lock       []byte
	large      []byte
	// The node to which it opens a new connection each second, if any.
	connectsTo *node
	// It takes a further lock with a new lease each second.
	takesLocks bool
}

func newQuiet(ctx context.Context, n *node, hasUsers bool) *quiet {
	connection := n.dialFrom(ctx, quietAddress)
	if hasUsers {
		ctx = asUser(ctx, connection, "quiet")
	}
	q := &quiet{ctx: ctx, connection: connection, kv: pb.NewKVClient(connection), hasUsers: hasUsers}
	q.large = []byte(randomBytes(largeBytes))
	check(q.writeLarge(ctx))
	q.lease = must(pb.NewLeaseClient(connection).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: leaseSeconds})).ID
	q.lock = must(lockpb.NewLockClient(connection).Lock(ctx, &lockpb.LockRequest{Name: []byte("quiet/lock"), Lease: q.lease})).Key
	return q
}

// start makes each call when it is due, whether or not the earlier ones have been answered.
func (q *quiet) start(calls *series) (stop func()) {
	eachSecond := []func(context.Context) error{q.renew, q.writeLarge, q.readLarge, q.list, q.watch}
	if q.hasUsers {
		eachSecond = append(eachSecond, q.logIn)
	}
	if q.connectsTo != nil {
		eachSecond = append(eachSecond, q.connect)
	}
	if q.takesLocks {
		eachSecond = append(eachSecond, q.lockAnew)
	}
	var running sync.WaitGroup
	begin := func(call func(context.Context) error) {
		inBackground(&running, func() {
			ctx, cancel := context.WithTimeout(q.ctx, callTimeout)
			defer cancel()
			calls.time(func() error { return call(ctx) })
		})
	}
	stopTicks := new(series).repeat(time.Second/ticksPerSec, func(tick int) error {
		begin(q.write)
		begin(q.read)
		if turn := tick % ticksPerSec; turn%3 == 0 && turn/3 < len(eachSecond) {
			begin(eachSecond[turn/3])
		}
		return nil
	})
	// The lease must outlast the wait for slow calls, or that wait would cost the lock.
	return func() {
		stopTicks()
		stopRenewals := new(series).repeat(time.Second, func(int) error {
			ctx, cancel := context.WithTimeout(q.ctx, callTimeout)
			defer cancel()
			return q.renew(ctx)
		})
		running.Wait()
		go stopRenewals()
	}
}

func (q *quiet) write(ctx context.Context) error {
	return errorOf(q.kv.Put(ctx, &pb.PutRequest{Key: []byte("quiet/small"), Value: q.large[:100]}))
}

func (q *quiet) read(ctx context.Context) error {
	return errorOf(q.kv.Range(ctx, &pb.RangeRequest{Key: []byte("quiet/small")}))
}

func (q *quiet) writeLarge(ctx context.Context) error {
	return errorOf(q.kv.Put(ctx, &pb.PutRequest{Key: []byte("quiet/large"), Value: q.large}))
}

func (q *quiet) readLarge(ctx context.Context) error {
	return errorOf(q.kv.Range(ctx, &pb.RangeRequest{Key: []byte("quiet/large")}))
}

func (q *quiet) list(ctx context.Context) error {
	return errorOf(q.kv.Range(ctx, &pb.RangeRequest{Key: []byte("quiet/"), RangeEnd: []byte("quiet0"), KeysOnly: true}))
}

func (q *quiet) connect(ctx context.Context) error {
	kv := pb.NewKVClient(q.connectsTo.dialFrom(ctx, quietAddress))
	return errorOf(kv.Range(ctx, &pb.RangeRequest{Key: []byte("quiet/small")}))
}

func (q *quiet) lockAnew(ctx context.Context) error {
	leases := pb.NewLeaseClient(q.connection)
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: leaseSeconds})
	if err != nil {
		return err
	}
	lock := &lockpb.LockRequest{Name: []byte(fmt.Sprint("quiet/brief", lease.ID)), Lease: lease.ID}
	if _, err := lockpb.NewLockClient(q.connection).Lock(ctx, lock); err != nil {
		return err
	}
	return errorOf(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID}))
}

func (q *quiet) logIn(ctx context.Context) error {
	return errorOf(logIn(metadata.NewOutgoingContext(ctx, nil), q.connection, "quiet", password))
}

func (q *quiet) watch(ctx context.Context) error {
	stream, err := pb.NewWatchClient(q.connection).Watch(ctx)
	if err != nil {
		return err
	}
	// The receiving side reports a failure.
	_ = stream.Send(createWatch("quiet/watched"))
	return receiveWatch(stream)
}

func createWatch(key string) *pb.WatchRequest {
	create := &pb.WatchCreateRequest{Key: []byte(key)}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

// receiveWatch waits for the answer to a request for a watch.
func receiveWatch(stream pb.Watch_WatchClient) error {
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Created && response.Canceled {
			return fmt.Errorf("no watch: %s", response.CancelReason)
		}
		if response.Created {
			return nil
		}
	}
}

func (q *quiet) renew(ctx context.Context) error {
	stream, err := pb.NewLeaseClient(q.connection).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	// The receiving side reports a failure.
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: q.lease})
	response, err := stream.Recv()
	if err == nil && response.TTL <= 0 {
		return fmt.Errorf("the lease has ended")
	}
	return err
}

func (q *quiet) lockState() string {
	ctx, cancel := context.WithTimeout(q.ctx, callTimeout)
	defer cancel()
	response, err := q.kv.Range(ctx, &pb.RangeRequest{Key: q.lock})
	if err != nil {
		return "no answer"
	}
	if len(response.Kvs) == 0 {
		return "lost"
	}
	return "kept"
}
