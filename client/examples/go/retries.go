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

// The cluster keeps a key for longer than a call can last.
const keySeconds, longestCall = "300", 2 * time.Minute

// EnableSafeRetries makes the client repeat its calls until their context ends. Each write is applied once.
// Call it before any other use of the client. It returns false, and changes nothing, if the cluster would
// ignore idempotency keys, as etcd does.
func EnableSafeRetries(ctx context.Context, client *clientv3.Client) (bool, error) {
	_, err := repeat(ctx, func(ctx context.Context) (any, error) {
		empty := &pb.StatusRequest{}
		return nil, client.ActiveConnection().Invoke(ctx, "/raftkv.Idempotency/Check", empty, empty)
	})
	if code := codeOf(err); code == codes.Unimplemented || code == codes.FailedPrecondition {
		return false, nil
	} else if err != nil {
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
	return once(ctx, c.KVClient.Range, r, o)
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

// once sends all attempts of a call with the same key, including those that clientv3 makes after a new login.
func once[Q, R any](
	ctx context.Context, call func(context.Context, Q, ...option) (R, error), r Q, o []option,
) (none R, _ error) {
	key := make([]byte, 16)
	if _, err := rand.Read(key); err != nil {
		return none, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx,
		"idempotency-key", hex.EncodeToString(key), "idempotency-ttl", keySeconds)
	return repeat(ctx, func(ctx context.Context) (R, error) { return call(ctx, r, o...) })
}

// repeat tries again after a temporary failure, and when a node has not answered in time.
func repeat[R any](ctx context.Context, attempt func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, longestCall)
	defer cancel()
	for limit := 3 * time.Second; ; {
		limited, end := context.WithTimeout(ctx, limit)
		response, err := attempt(limited)
		isLate := limited.Err() != nil || codeOf(err) == codes.DeadlineExceeded
		end()
		if err == nil || !isLate && codeOf(err) != codes.Unavailable {
			return response, err
		} else if isLate {
			limit *= 2
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return response, err
		}
	}
}

func codeOf(err error) codes.Code {
	// The failure of a new login has this type.
	if known := (rpctypes.EtcdError{}); errors.As(err, &known) {
		return known.Code()
	}
	return status.Code(err)
}
