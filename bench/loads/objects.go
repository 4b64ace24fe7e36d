package main

import (
	"fmt"
	"math/rand"
	"sync/atomic"

	"go.etcd.io/etcd/clientv3"
)

const (
	podPrefix     = "/registry/pods/"
	podBytes      = 4000
	namespaceSize = 20
)

func xorshift(state uint64) uint64 {
	state ^= state << 13
	state ^= state >> 7
	return state ^ state<<17
}

func randomBytes(n int) string {
	bytes := make([]byte, n)
	// The global source has a lock, so it only supplies the seed of a xorshift generator.
	state := rand.Uint64() | 1
	for i := range bytes {
		if i%8 == 0 {
			state = xorshift(state)
		}
		bytes[i] = byte(state >> (i % 8 * 8))
	}
	return string(bytes)
}

// A resource is a set of objects under one prefix, written in the way of kube-apiserver.
type resource struct {
	cluster   *cluster
	prefix    string
	value     func() string
	revisions []atomic.Int64
}

// newResource returns a resource without objects, under a prefix that no earlier load has used.
func (c *cluster) newResource(kind string, count, bytes int) *resource {
	prefix := fmt.Sprintf("/registry/%s-%d/", kind, c.revision())
	return &resource{c, prefix, func() string { return randomBytes(bytes) }, make([]atomic.Int64, count)}
}

func (r *resource) namespaces() int { return (len(r.revisions) + namespaceSize - 1) / namespaceSize }

// namespace returns the prefix of object i. Objects with close numbers have distant keys.
func (r *resource) namespace(i int) string {
	return fmt.Sprintf("%steam-%08x/", r.prefix, uint32(i%r.namespaces())*2654435761)
}

func (r *resource) key(i int) string { return fmt.Sprintf("%sweb-7c9d8b6f54-%08d", r.namespace(i), i) }

func (r *resource) any() int { return rand.Intn(len(r.revisions)) }

func (r *resource) write(i int) error { return r.writeBy(r.cluster.Client, i) }

func (r *resource) writeAny(int) error { return r.write(r.any()) }

// writeBy creates object i, or replaces it if it is unchanged. It retries after a conflict.
func (r *resource) writeBy(client *clientv3.Client, i int) error {
	key, known := r.key(i), r.revisions[i].Load()
	for {
		response, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", known)).
			Then(clientv3.OpPut(key, r.value())).
			Else(clientv3.OpGet(key)).
			Commit()
		if err != nil {
			return err
		}
		if response.Succeeded {
			r.revisions[i].Store(response.Header.Revision)
			return nil
		}
		found := response.Responses[0].GetResponseRange().Kvs
		if len(found) == 0 {
			return fmt.Errorf("%s is lost", key)
		}
		known = found[0].ModRevision
	}
}

func (r *resource) putBy(client *clientv3.Client, i int) error {
	return errorOf(client.Put(ctx, r.key(i), r.value()))
}

func (r *resource) readBy(client *clientv3.Client, i int) error {
	response, err := client.Get(ctx, r.key(i))
	if err == nil && len(response.Kvs) != 1 {
		return fmt.Errorf("%s is lost", r.key(i))
	}
	return err
}
