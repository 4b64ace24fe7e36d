// Tests of the leasing package, which caches keys in the client. It needs ignore_lease and nested transactions.
package client

import (
	"context"
	"strconv"
	"testing"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/leasing"
)

// cachingKV returns a new client with a cache. The owners of cached keys are stored below "owners/".
func cachingKV(t *testing.T) clientv3.KV {
	_, client := connect(t)
	kv, closeKV, err := leasing.NewKV(client, "owners/")
	check(err)
	t.Cleanup(closeKV)
	return kv
}

func text(ctx context.Context, kv clientv3.KV, key string) string {
	if kvs := must(kv.Get(ctx, key)).Kvs; len(kvs) > 0 {
		return string(kvs[0].Value)
	}
	return "absent"
}

func TestLeasingServesReadsFromItsCache(t *testing.T) {
	ctx, client := connect(t)
	owner := cachingKV(t)
	must(owner.Put(ctx, "cached", "first"))
	equal(t, text(ctx, owner, "cached"), "first")
	equal(t, must(client.Get(ctx, "owners/cached")).Kvs[0].Lease != 0, true)

	// A plain client does not tell the owner about its write.
	must(client.Put(ctx, "cached", "unnoticed"))
	equal(t, text(ctx, owner, "cached"), "first")
}

func TestLeasingWritesInvalidateOtherCaches(t *testing.T) {
	ctx, _ := connect(t)
	owner, writer := cachingKV(t), cachingKV(t)
	equal(t, text(ctx, owner, "shared/a"), "absent")
	must(writer.Put(ctx, "shared/a", "put"))
	equal(t, text(ctx, owner, "shared/a"), "put")

	equal(t, text(ctx, owner, "shared/b"), "absent")
	isPut := []clientv3.Cmp{clientv3.Compare(clientv3.Value("shared/a"), "=", "put")}
	nested := clientv3.OpTxn(isPut, []clientv3.Op{clientv3.OpPut("shared/b", "nested")}, nil)
	must(writer.Txn(ctx).Then(clientv3.OpPut("shared/a", "txn"), nested).Commit())
	equal(t, text(ctx, owner, "shared/a"), "txn")
	equal(t, text(ctx, owner, "shared/b"), "nested")

	equal(t, must(writer.Delete(ctx, "shared/", clientv3.WithPrefix())).Deleted, int64(2))
	equal(t, text(ctx, owner, "shared/a"), "absent")
	equal(t, text(ctx, owner, "shared/b"), "absent")
}

func TestLeasingLosesNoIncrement(t *testing.T) {
	const workers, increments = 3, 5
	ctx, client := connect(t)
	must(client.Put(ctx, "leased counter", "0"))
	caches := [workers]clientv3.KV{cachingKV(t), cachingKV(t), cachingKV(t)}
	inParallel(workers, func(worker int) {
		for done := 0; done < increments; {
			old := text(ctx, caches[worker], "leased counter")
			isUnchanged := clientv3.Compare(clientv3.Value("leased counter"), "=", old)
			put := clientv3.OpPut("leased counter", strconv.Itoa(must(strconv.Atoi(old))+1))
			if must(caches[worker].Txn(ctx).If(isUnchanged).Then(put).Commit()).Succeeded {
				done++
			}
		}
	})
	equal(t, number(ctx, client, "leased counter"), workers*increments)
	for _, cache := range caches {
		equal(t, text(ctx, cache, "leased counter"), strconv.Itoa(workers*increments))
	}
}
