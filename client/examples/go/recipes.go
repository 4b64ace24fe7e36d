package raftkv

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Connect returns a client with safe retries. At etcd it returns the usual client.
func Connect(ctx context.Context, endpoints ...string) (*clientv3.Client, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints,
		// Without pings, a paused node would keep getting its share of the calls.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
	})
	if err != nil {
		return nil, err
	}
	if _, err := EnableSafeRetries(ctx, client); err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return client, nil
}

// ErrLockLost means that another client may hold the lock, so nothing was written.
var ErrLockLost = errors.New("the lock is lost")

// WriteUnderLock stores the result of some work, unless the lock was lost during that work.
func WriteUnderLock(ctx context.Context, client *clientv3.Client, lock, key string, work func() string) error {
	granted, err := client.Grant(ctx, 10)
	if err != nil {
		return err
	}
	// The session does not get ctx, because it could not release the lock after a cancellation.
	session, err := concurrency.NewSession(client, concurrency.WithLease(granted.ID), concurrency.WithTTL(10))
	if err != nil {
		return err
	}
	defer session.Close() // This revokes the lease, which releases the lock.
	mutex := concurrency.NewMutex(session, lock)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	written, err := client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpPut(key, work())).Commit()
	if err == nil && !written.Succeeded {
		return ErrLockLost
	}
	return err
}

// Follow shows the keys below a prefix, and again after each change. The map is valid only during that call.
func Follow(ctx context.Context, client *clientv3.Client, prefix string, show func(map[string]string)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		listing, err := client.Get(ctx, prefix, clientv3.WithPrefix())
		if err != nil {
			return err
		}
		values := map[string]string{}
		for _, record := range listing.Kvs {
			values[string(record.Key)] = string(record.Value)
		}
		show(values)
		afterListing := clientv3.WithRev(listing.Header.Revision + 1)
		for batch := range client.Watch(ctx, prefix, clientv3.WithPrefix(), afterListing) {
			if err := batch.Err(); errors.Is(err, rpctypes.ErrCompacted) {
				break // The missed changes are gone, so read all keys again.
			} else if err != nil {
				return err
			}
			for _, event := range batch.Events {
				if event.Type == clientv3.EventTypeDelete {
					delete(values, string(event.Kv.Key))
				} else {
					values[string(event.Kv.Key)] = string(event.Kv.Value)
				}
			}
			show(values)
		}
	}
}

// Undo takes back the changes below a prefix after the revision to, up to the revision until.
// It returns the action for each key. If it fails, it is safe to call it again.
func Undo(node, prefix string, to, until int64) (map[string]string, error) {
	request := map[string]any{
		"prefix_base64": []byte(prefix), "to_revision": to, "until_revision": until, "apply": true,
	}
	actions := map[string]string{}
	for {
		var page struct {
			Keys []struct {
				Key, Action string
				Bytes       []byte `json:"key_base64"` // A key that is not UTF-8 comes in this field instead.
			}
			Cursor *string
		}
		if err := post(node+"/v1/undo", request, &page); err != nil {
			return actions, err
		}
		for _, undone := range page.Keys {
			actions[undone.Key+string(undone.Bytes)] = undone.Action
		}
		if page.Cursor == nil {
			return actions, nil
		}
		request["cursor"] = *page.Cursor
	}
}

func post(url string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	response, err := http.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%s: %s", response.Status, reason)
	}
	return json.NewDecoder(response.Body).Decode(answer)
}
