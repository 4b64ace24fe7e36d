// Tests of the wrapper and the recipes, against the servers that tests/etcd/go-retries.sh starts.
package raftkv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal(t *testing.T, actual, expected any) {
	t.Helper()
	if fmt.Sprint(actual) != fmt.Sprint(expected) {
		t.Fatalf("expected %v, got %v", expected, actual)
	}
}

var endpoints = strings.Split(os.Getenv("ENDPOINTS"), ",")

// connect returns a client whose single attempts pass through `below`, and whether it has safe retries.
func connect(t *testing.T, config clientv3.Config, below grpc.UnaryClientInterceptor) (context.Context, *clientv3.Client, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	config.Logger, config.Context = zap.NewNop(), ctx
	if below != nil {
		config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(below)}
	}
	client := must(clientv3.New(config))
	t.Cleanup(func() { client.Close(); cancel() })
	return ctx, client, must(EnableSafeRetries(ctx, client))
}

// failing replaces the successful answers of the writes by these errors, one after another for each method.
func failing(failures ...error) grpc.UnaryClientInterceptor {
	counts := map[string]int{}
	var mutex sync.Mutex
	return func(ctx context.Context, method string, q, r any, c *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...option) error {
		err := invoke(ctx, method, q, r, c, o...)
		mutex.Lock()
		defer mutex.Unlock()
		isWrite := strings.HasPrefix(method, "/etcdserverpb.") && !strings.Contains(method, "/Range") && !strings.HasSuffix(method, "Leases")
		if err != nil || !isWrite || counts[method] == len(failures) {
			return err
		}
		counts[method]++
		return failures[counts[method]-1]
	}
}

var lost = status.Error(codes.Unavailable, "the answer is lost")

func TestEachWriteIsAppliedOnceAlsoIfClientv3RepeatsItForANewToken(t *testing.T) {
	expired := status.Error(codes.Unauthenticated, "etcdserver: invalid auth token")
	ctx, client, isSafe := connect(t, clientv3.Config{Endpoints: endpoints}, failing(lost, expired))
	equal(t, isSafe, true)
	lease := must(client.Grant(ctx, 600))
	equal(t, len(must(client.Leases(ctx)).Leases), 1)
	first := must(client.Put(ctx, "once/a", "", clientv3.WithLease(lease.ID))).Header.Revision
	create := client.Txn(ctx).If(clientv3.Compare(clientv3.Version("once/b"), "=", 0)).Then(clientv3.OpPut("once/b", ""))
	equal(t, must(create.Commit()).Succeeded, true)
	equal(t, must(client.Get(ctx, "once/a")).Kvs[0].Version, 1)
	equal(t, must(client.Delete(ctx, "once/b")).Deleted, 1)
	equal(t, must(client.Revoke(ctx, lease.ID)).Header.Revision, first+3)
}

func TestNoWriteIsRepeatedAtEtcd(t *testing.T) {
	ctx, client, isSafe := connect(t, clientv3.Config{Endpoints: []string{os.Getenv("ETCD")}}, failing(lost))
	equal(t, isSafe, false)
	_, err := client.Put(ctx, "a", "")
	equal(t, err, lost)
	equal(t, must(client.Get(ctx, "a")).Kvs[0].Version, 1)
}

// scripted returns a client that hands each attempt of one method to a script, with its number, counted from 1.
func scripted(t *testing.T, name string, script func(context.Context, int32, func() error) error) (context.Context, *clientv3.Client) {
	t.Parallel()
	var count atomic.Int32
	below := func(ctx context.Context, method string, q, r any, c *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...option) error {
		send := func() error { return invoke(ctx, method, q, r, c, o...) }
		if !strings.HasSuffix(method, "/"+name) {
			return send()
		}
		return script(ctx, count.Add(1), send)
	}
	ctx, client, _ := connect(t, clientv3.Config{Endpoints: endpoints}, below)
	ctx, cancel := context.WithTimeout(ctx, 40*time.Second)
	t.Cleanup(cancel)
	return ctx, client
}

// await waits for the event, or for the end of the attempt. Without an event, it is a node that never answers.
func await(ctx context.Context, event chan struct{}) error {
	select {
	case <-event:
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

func TestASlowReadIsNotCutShort(t *testing.T) {
	second := make(chan struct{})
	ctx, client := scripted(t, "Range", func(ctx context.Context, number int32, send func() error) error {
		switch number {
		case 1:
			await(ctx, second)
			return send()
		case 2:
			close(second)
		}
		return await(ctx, nil)
	})
	_, err := client.Get(ctx, "slow")
	equal(t, err, nil)
}

func TestAReadHasOnlyTheDeadlineOfItsCaller(t *testing.T) {
	var hasDeadline atomic.Bool
	_, client := scripted(t, "Range", func(ctx context.Context, number int32, send func() error) error {
		if _, isSet := ctx.Deadline(); number == 1 {
			hasDeadline.Store(isSet)
		}
		return send()
	})
	must(client.Get(context.Background(), "endless"))
	equal(t, hasDeadline.Load(), false)
}

func TestAttemptsAtASilentNodeDoNotGrowLonger(t *testing.T) {
	var isLonger atomic.Bool
	ctx, client := scripted(t, "Put", func(ctx context.Context, number int32, send func() error) error {
		if deadline, _ := ctx.Deadline(); number > 1 && time.Until(deadline) > 3*time.Second {
			isLonger.Store(true)
		}
		if err := send(); number > 2 {
			return err
		}
		return await(ctx, nil)
	})
	must(client.Put(ctx, "silent", ""))
	equal(t, must(client.Get(ctx, "silent")).Kvs[0].Version, 1)
	equal(t, isLonger.Load(), false)
}

// The cluster stores no large response, so only the attempt that was applied gets it. The other one fails sooner.
func TestALargeResponseArrivesWhicheverAttemptWasApplied(t *testing.T) {
	for _, winner := range []int32{1, 2} {
		key, large := fmt.Sprint("large/", winner), strings.Repeat("x", 100_000)
		t.Run(key, func(t *testing.T) {
			applied, refused := make(chan struct{}), make(chan struct{})
			refuse := sync.OnceFunc(func() { close(refused) })
			ctx, client := scripted(t, "DeleteRange", func(ctx context.Context, number int32, send func() error) error {
				if number == winner {
					err := send()
					close(applied)
					return errors.Join(err, await(ctx, refused))
				} else if err := await(ctx, applied); err != nil {
					return err
				}
				defer refuse()
				return send()
			})
			must(client.Put(ctx, key, large))
			deleted, err := client.Delete(ctx, key, clientv3.WithPrevKV())
			equal(t, err, nil)
			equal(t, len(deleted.PrevKvs[0].Value), len(large))
		})
	}
}

func TestAPausedFollowerStopsGettingCalls(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client := must(Connect(ctx, endpoints...))
	defer client.Close()
	for connected := map[uint64]bool{}; len(connected) < len(endpoints); {
		connected[must(client.Get(ctx, "paused")).Header.MemberId] = true
	}
	follower := must(strconv.Atoi(os.Getenv("FOLLOWER_PID")))
	equal(t, syscall.Kill(follower, syscall.SIGSTOP), nil)
	defer syscall.Kill(follower, syscall.SIGCONT)
	const writers, puts = 16, 20
	failures := make(chan error, writers*puts)
	for range writers {
		go func() {
			for range puts {
				_, err := client.Put(ctx, "paused", "")
				failures <- err
			}
		}()
	}
	for range writers * puts {
		equal(t, <-failures, nil)
	}
	equal(t, must(client.Get(ctx, "paused")).Kvs[0].Version, writers*puts)
	// These calls have no backup attempts.
	for range endpoints {
		_, err := client.MemberList(ctx)
		equal(t, err, nil)
	}
}

func TestAWriteIsFencedOffAfterTheLossOfItsLock(t *testing.T) {
	ctx, client := t.Context(), must(Connect(t.Context(), endpoints...))
	defer client.Close()
	equal(t, WriteUnderLock(ctx, client, "lock", "report", func() string { return "in time" }), nil)
	equal(t, WriteUnderLock(ctx, client, "lock", "report", func() string {
		holder := must(client.Get(ctx, "lock/", clientv3.WithPrefix())).Kvs[0]
		must(client.Revoke(ctx, clientv3.LeaseID(holder.Lease)))
		return "late"
	}), ErrLockLost)
	equal(t, string(must(client.Get(ctx, "report")).Kvs[0].Value), "in time")
}

func TestACancelledWriteReleasesItsLock(t *testing.T) {
	client := must(Connect(t.Context(), endpoints...))
	defer client.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := WriteUnderLock(ctx, client, "cancelled", "report", func() string { cancel(); return "" })
	equal(t, errors.Is(err, context.Canceled), true)
	equal(t, must(client.Get(t.Context(), "cancelled/", clientv3.WithPrefix())).Count, 0)
}

func TestAnUndoTakesAndReportsKeysThatAreNotUTF8(t *testing.T) {
	ctx, client := t.Context(), must(Connect(t.Context(), endpoints...))
	defer client.Close()
	put := must(client.Put(ctx, "bytes/\xff/a", "")).Header.Revision
	must(client.Put(ctx, "bytes/\xff/b", ""))
	equal(t, must(Undo("http://"+endpoints[0], "bytes/", put, put+1)), map[string]string{"bytes/\xff/b": "delete"})
	equal(t, must(Undo("http://"+endpoints[0], "bytes/\xff", put-1, put)), map[string]string{"bytes/\xff/a": "delete"})
}

func TestAWatchSurvivesACompaction(t *testing.T) {
	ctx, client := t.Context(), must(Connect(t.Context(), endpoints...))
	defer client.Close()
	following, stop := context.WithCancel(ctx)
	must(client.Put(ctx, "app/old", "1"))
	var shown []string
	err := Follow(following, client, "app/", func(values map[string]string) {
		switch shown = append(shown, fmt.Sprint(values)); len(shown) {
		case 1:
			must(client.Delete(ctx, "app/old"))
			must(client.Put(ctx, "app/new", "2"))
			must(client.Compact(ctx, must(client.Put(ctx, "other", "")).Header.Revision))
			// The node of the watch must know of the compaction too.
			for range endpoints {
				must(client.Get(ctx, "other"))
			}
		case 2:
			must(client.Put(ctx, "app/new", "3"))
		case 3:
			must(client.Delete(ctx, "app/new"))
		case 4:
			stop()
		}
	})
	equal(t, errors.Is(err, context.Canceled), true)
	equal(t, shown, "[map[app/old:1] map[app/new:2] map[app/new:3] map[]]")
}

func TestAnUndoCoversAllPagesAndSparesLaterChanges(t *testing.T) {
	ctx, client := t.Context(), must(Connect(t.Context(), endpoints...))
	defer client.Close()
	var last int64
	for part := range 11 {
		var puts []clientv3.Op
		for key := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("undo/%d/%d", part, key), "good"))
		}
		last = must(client.Txn(ctx).Then(puts...).Commit()).Header.Revision
	}
	mistake := must(client.Delete(ctx, "undo/", clientv3.WithPrefix())).Header.Revision
	must(client.Put(ctx, "undo/0/0", "later"))
	actions := must(Undo("http://"+endpoints[0], "undo/", last, mistake))
	equal(t, []any{len(actions), actions["undo/0/0"], actions["undo/9/9"]}, "[1100 conflict restore]")
	equal(t, must(client.Get(ctx, "undo/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count, 1100)
}

// The script kills leaders until it closes standard input. A write that was applied twice, or applied but reported as
// a failed comparison, would make the counter greater than the number of successes.
func TestACounterIsExactAcrossKilledLeadersAndExpiringTokens(t *testing.T) {
	var successes, logins, lostAnswers atomic.Int64
	counting := func(ctx context.Context, method string, q, r any, c *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...option) error {
		err := invoke(ctx, method, q, r, c, o...)
		if strings.HasSuffix(method, "/Authenticate") && err == nil {
			logins.Add(1)
		} else if strings.HasSuffix(method, "/Txn") && status.Code(err) == codes.Unavailable {
			lostAnswers.Add(1)
		}
		return err
	}
	config := clientv3.Config{Endpoints: endpoints, Username: "root", Password: "secret"}
	ctx, reader, _ := connect(t, config, nil)
	must(reader.Put(ctx, "counter", "0"))
	var isOver atomic.Bool
	var clients sync.WaitGroup
	for range 8 {
		_, client, _ := connect(t, config, counting)
		clients.Add(1)
		go func() {
			defer clients.Done()
			for !isOver.Load() {
				seen := must(client.Get(ctx, "counter")).Kvs[0]
				next := strconv.Itoa(must(strconv.Atoi(string(seen.Value))) + 1)
				isUnchanged := clientv3.Compare(clientv3.ModRevision("counter"), "=", seen.ModRevision)
				if must(client.Txn(ctx).If(isUnchanged).Then(clientv3.OpPut("counter", next)).Commit()).Succeeded {
					successes.Add(1)
				}
			}
		}()
	}
	fmt.Println("the clients are running")
	must(io.ReadAll(os.Stdin))
	isOver.Store(true)
	clients.Wait()
	t.Logf("%d increments, %d logins, %d failed attempts of a write", successes.Load(), logins.Load(), lostAnswers.Load())
	equal(t, string(must(reader.Get(ctx, "counter")).Kvs[0].Value), successes.Load())
	equal(t, []bool{logins.Load() > 8, lostAnswers.Load() > 0}, "[true true]")
}
