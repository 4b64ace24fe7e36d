// Package raftkv gives etcd's Go client safe retries at a raftkv cluster. Copy this file into your program.
package raftkv

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// The cluster keeps a key for longer than a write can last.
const keySeconds, longestWrite = "300", 2 * time.Minute

// A node that has not answered in this time may be paused or cut off.
const patience = 3 * time.Second

// EnableSafeRetries makes the client repeat its calls until their context ends. Each write is applied once.
// Call it before any other use of the client. It returns false, and changes nothing, if the cluster would
// ignore idempotency keys, as etcd does.
func EnableSafeRetries(ctx context.Context, client *clientv3.Client) (bool, error) {
	honoursKeys, err := repeat(ctx, func(ctx context.Context) (bool, error) {
		empty := &pb.StatusRequest{}
		err := client.ActiveConnection().Invoke(ctx, "/raftkv.Idempotency/Check", empty, empty)
		if code := codeOf(err); code == codes.Unimplemented || code == codes.FailedPrecondition {
			return false, nil
		}
		return err == nil, err
	})
	if !honoursKeys {
		return false, err
	}
	client.KV = clientv3.NewKVFromKVClient(kv{clientv3.RetryKVClient(client)}, client)
	client.Lease = clientv3.NewLeaseFromLeaseClient(lease{clientv3.RetryLeaseClient(client)}, client, 5*time.Second)
	return true, nil
}

type kv struct{ pb.KVClient }
type lease struct{ pb.LeaseClient }
type option = grpc.CallOption

func (c kv) Range(ctx context.Context, r *pb.RangeRequest, o ...option) (*pb.RangeResponse, error) {
	return repeat(ctx, func(ctx context.Context) (*pb.RangeResponse, error) { return c.KVClient.Range(ctx, r, o...) })
}

func (c kv) Put(ctx context.Context, r *pb.PutRequest, o ...option) (*pb.PutResponse, error) {
	return once(ctx, c.KVClient.Put, r, o)
}

func (c kv) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest, o ...option) (*pb.DeleteRangeResponse, error) {
	return once(ctx, c.KVClient.DeleteRange, r, o)
}

func (c kv) Txn(ctx context.Context, r *pb.TxnRequest, o ...option) (*pb.TxnResponse, error) {
	return once(ctx, c.KVClient.Txn, r, o)
}

func (c lease) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, o ...option) (*pb.LeaseGrantResponse, error) {
	return once(ctx, c.LeaseClient.LeaseGrant, r, o)
}

func (c lease) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest, o ...option) (*pb.LeaseRevokeResponse, error) {
	return once(ctx, c.LeaseClient.LeaseRevoke, r, o)
}

// once sends all attempts of a write with the same key, including those that clientv3 makes after a new login.
func once[Q, R any](
	ctx context.Context, call func(context.Context, Q, ...option) (R, error), r Q, o []option,
) (none R, _ error) {
	key := make([]byte, 16)
	if _, err := rand.Read(key); err != nil {
		return none, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx,
		"idempotency-key", hex.EncodeToString(key), "idempotency-ttl", keySeconds)
	ctx, cancel := context.WithTimeout(ctx, longestWrite)
	defer cancel()
	return repeat(ctx, func(ctx context.Context) (R, error) { return call(ctx, r, o...) })
}

// repeat tries again after a temporary failure.
func repeat[R any](ctx context.Context, attempt func(context.Context) (R, error)) (R, error) {
	for {
		response, err := hedge(ctx, attempt)
		isTemporary := codeOf(err) == codes.Unavailable || codeOf(err) == codes.DeadlineExceeded
		if !isTemporary || !sleep(ctx, 100*time.Millisecond) {
			return response, err
		}
	}
}

// hedge makes an attempt, and never cuts it short, because the request may just be slow. But its node may also be
// silent, so backup attempts run beside it, one at a time. Only the success of a backup counts.
func hedge[R any](ctx context.Context, attempt func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	unanswered, stopBackups := context.WithCancel(ctx)
	backup := make(chan R, 1)
	go func() {
		defer close(backup)
		for next := time.Now().Add(patience); sleep(unanswered, time.Until(next)); {
			next = time.Now().Add(patience)
			limited, end := context.WithDeadline(ctx, next)
			response, err := attempt(limited)
			end()
			if err == nil {
				backup <- response
				cancel()
			}
		}
	}()
	response, err := attempt(ctx)
	stopBackups()
	if err != nil {
		// If a backup has overtaken this attempt, it may have the only copy of a large response.
		if response, hasSucceeded := <-backup; hasSucceeded {
			return response, nil
		}
	}
	return response, err
}

// sleep returns false as soon as the context has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func codeOf(err error) codes.Code {
	// The failure of a new login has this type.
	if known := (rpctypes.EtcdError{}); errors.As(err, &known) {
		return known.Code()
	}
	return status.Code(err)
}
