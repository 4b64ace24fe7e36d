// Tests of clientv3 and its concurrency package against the cluster that go.sh starts.
package client

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"go.etcd.io/etcd/etcdserver/api/v3rpc/rpctypes"
	"go.etcd.io/etcd/etcdserver/etcdserverpb"
)

var endpoints = strings.Split(os.Getenv("ENDPOINTS"), ",")

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal(t *testing.T, actual, expected any) {
	t.Helper()
	if actual != expected {
		t.Fatalf("expected %v, got %v", expected, actual)
	}
}

func connect(t *testing.T) (context.Context, *clientv3.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints, Context: ctx}))
	t.Cleanup(func() { client.Close(); cancel() })
	return ctx, client
}

func inParallel(workers int, work func(worker int)) {
	var group sync.WaitGroup
	for worker := 0; worker < workers; worker++ {
		group.Add(1)
		go func(worker int) { defer group.Done(); work(worker) }(worker)
	}
	group.Wait()
}

func number(ctx context.Context, client *clientv3.Client, key string) int {
	return must(strconv.Atoi(string(must(client.Get(ctx, key)).Kvs[0].Value)))
}

func TestErrorsHaveTheirTypes(t *testing.T) {
	ctx, client := connect(t)
	_, err := client.Put(ctx, "key", "", clientv3.WithLease(99))
	equal(t, err, rpctypes.ErrLeaseNotFound)
	_, err = client.Get(ctx, "key", clientv3.WithRev(1<<50))
	equal(t, err, rpctypes.ErrFutureRev)

	revision := must(client.Put(ctx, "key", "")).Header.Revision
	must(client.Compact(ctx, revision))
	for range endpoints {
		_, err = client.Get(ctx, "key", clientv3.WithRev(1))
		equal(t, err, rpctypes.ErrCompacted)
	}
	answer := <-client.Watch(ctx, "key", clientv3.WithRev(1))
	equal(t, answer.Err(), rpctypes.ErrCompacted)
	equal(t, answer.CompactRevision, revision)
}

func TestMutexExcludes(t *testing.T) {
	ctx, client := connect(t)
	must(client.Put(ctx, "counter", "0"))
	inParallel(6, func(int) {
		session := must(concurrency.NewSession(client))
		defer session.Close()
		mutex := concurrency.NewMutex(session, "mutex")
		for round := 0; round < 5; round++ {
			check(mutex.Lock(ctx))
			must(client.Put(ctx, "counter", strconv.Itoa(number(ctx, client, "counter")+1)))
			check(mutex.Unlock(ctx))
		}
	})
	equal(t, number(ctx, client, "counter"), 30)
}

func TestOnlyTheAbandonedSessionExpires(t *testing.T) {
	ctx, client := connect(t)
	renewed := must(concurrency.NewSession(client, concurrency.WithTTL(4)))
	begin := time.Now()
	abandoned := must(concurrency.NewSession(client, concurrency.WithTTL(5)))
	check(concurrency.NewMutex(abandoned, "expiry").Lock(ctx))
	abandoned.Orphan()

	mutex := concurrency.NewMutex(renewed, "expiry")
	check(mutex.Lock(ctx))
	equal(t, time.Since(begin) >= 5*time.Second, true)
	equal(t, must(client.Txn(ctx).If(mutex.IsOwner()).Commit()).Succeeded, true)
	equal(t, must(client.TimeToLive(ctx, abandoned.Lease())).TTL, int64(-1))

	must(client.Revoke(ctx, renewed.Lease()))
	<-renewed.Done()
	check(ctx.Err())
}

func TestElectionHandsOver(t *testing.T) {
	ctx, client := connect(t)
	first := concurrency.NewElection(must(concurrency.NewSession(client)), "election")
	second := concurrency.NewElection(must(concurrency.NewSession(client)), "election")
	leaders := first.Observe(ctx)
	next := func() string { return string((<-leaders).Kvs[0].Value) }

	check(first.Campaign(ctx, "first"))
	equal(t, next(), "first")
	elected := make(chan error, 1)
	go func() { elected <- second.Campaign(ctx, "second") }()
	check(first.Proclaim(ctx, "still first"))
	equal(t, next(), "still first")
	equal(t, len(elected), 0)
	check(first.Resign(ctx))
	check(<-elected)
	equal(t, next(), "second")
}

func TestStmLosesNoTransfer(t *testing.T) {
	ctx, client := connect(t)
	const accounts = 4
	account := func(index int) string { return fmt.Sprint("account/", index%accounts) }
	for _, isolation := range []concurrency.Isolation{
		concurrency.SerializableSnapshot, concurrency.Serializable, concurrency.RepeatableReads,
	} {
		inParallel(accounts, func(index int) { must(client.Put(ctx, account(index), "100")) })
		inParallel(accounts, func(index int) {
			// STM makes serializable reads at the revision of its first read, which another node may not have yet.
			client := must(clientv3.NewFromURL(endpoints[index%len(endpoints)]))
			defer client.Close()
			transfer := func(stm concurrency.STM) error {
				for key, amount := range map[string]int{account(index): -index, account(index + 1): index} {
					stm.Put(key, strconv.Itoa(must(strconv.Atoi(stm.Get(key)))+amount))
				}
				return nil
			}
			for round := 0; round < 10; round++ {
				must(concurrency.NewSTM(client, transfer, concurrency.WithIsolation(isolation)))
			}
		})
		for index, balance := range []int{130, 90, 90, 90} {
			equal(t, number(ctx, client, account(index)), balance)
		}
	}
}

func TestLargeRevisionArrivesWhole(t *testing.T) {
	ctx, client := connect(t)
	const keys = 10
	value := strings.Repeat("x", 1<<20)
	for index := 0; index < keys; index++ {
		must(client.Put(ctx, fmt.Sprint("large/", index), value))
	}
	equal(t, len(must(client.Get(ctx, "large/", clientv3.WithPrefix())).Kvs), keys)
	revision := must(client.Delete(ctx, "large/", clientv3.WithPrefix())).Header.Revision

	limited := must(clientv3.New(clientv3.Config{Endpoints: endpoints, MaxCallRecvMsgSize: 4 << 20}))
	defer limited.Close()
	answer := <-limited.Watch(ctx, "large/",
		clientv3.WithPrefix(), clientv3.WithRev(revision), clientv3.WithPrevKV(), clientv3.WithFragment())
	check(answer.Err())
	equal(t, len(answer.Events), keys)
	equal(t, len(answer.Events[keys-1].PrevKv.Value), len(value))
}

func TestSyncFindsAllMembers(t *testing.T) {
	ctx, client := connect(t)
	client.SetEndpoints(endpoints[0])
	check(client.Sync(ctx))
	members := map[uint64]bool{}
	for _, endpoint := range client.Endpoints() {
		members[must(client.Status(ctx, endpoint)).Header.MemberId] = true
	}
	equal(t, len(members), len(endpoints))
}

// Dial sends the whole URL as :authority, which HTTP/2 forbids and etcd accepts. Each deadline is a new
// header, so the authority leaves the HPACK table and is sent again several times.
func TestUrlAsAuthority(t *testing.T) {
	ctx, client := connect(t)
	must(client.Put(ctx, "authority", ""))
	connection := must(client.Dial("http://" + endpoints[0]))
	defer connection.Close()
	kv := etcdserverpb.NewKVClient(connection)
	inParallel(4, func(int) {
		for call := 0; call < 150; call++ {
			if must(kv.Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("authority")})).Count != 1 {
				t.Error("the key is missing")
			}
		}
	})
}

func TestWatchAndLockSurviveTheLeader(t *testing.T) {
	ctx, client := connect(t)
	leader := -1
	for index, endpoint := range endpoints {
		if status := must(client.Status(ctx, endpoint)); status.Leader == status.Header.MemberId {
			leader = index
		}
	}
	// The streams of the watches and of the session begin on the leader.
	holder := must(clientv3.New(clientv3.Config{Endpoints: endpoints[leader : leader+1], Context: ctx}))
	defer holder.Close()
	mutex := concurrency.NewMutex(must(concurrency.NewSession(holder)), "survivor")
	check(mutex.Lock(ctx))
	// kube-apiserver has many streams that require a leader. A short election must not end them.
	watches := make([]clientv3.WatchChan, 50)
	for index := range watches {
		watcher := clientv3.NewWatcher(holder)
		watches[index] = watcher.Watch(clientv3.WithRequireLeader(ctx), "sequence", clientv3.WithCreatedNotify())
		equal(t, (<-watches[index]).Created, true)
	}
	holder.SetEndpoints(endpoints...)

	for round := 0; round < 40; round++ {
		if round == 20 {
			pid := strings.Split(os.Getenv("NODE_PIDS"), ",")[leader]
			check(syscall.Kill(must(strconv.Atoi(pid)), syscall.SIGKILL))
		}
		for _, err := client.Put(ctx, "sequence", ""); err != nil; _, err = client.Put(ctx, "sequence", "") {
			check(ctx.Err())
		}
	}
	last := must(client.Get(ctx, "sequence")).Kvs[0].Version
	for _, watch := range watches {
		for version := int64(0); version < last; {
			answer, open := <-watch
			check(answer.Err())
			if !open {
				t.Fatal("a watch has ended")
			}
			for _, event := range answer.Events {
				version++
				equal(t, event.Kv.Version, version)
			}
		}
	}
	equal(t, must(holder.Txn(ctx).If(mutex.IsOwner()).Commit()).Succeeded, true)
}
