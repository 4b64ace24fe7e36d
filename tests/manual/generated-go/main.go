// This program uses a client that openapi-generator has made from /openapi.json, at a restored cluster.
// Its revisions exceed 32 bits.
//
// Usage: main URL
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"

	api "raftkvapi"
)

func must[T any](value T, _ *http.Response, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Args[1]}}
	client, ctx := api.NewAPIClient(config), context.Background()
	set := func(value string, condition *int64) int64 {
		key := "app/colour"
		return must(client.KeysAPI.SetKey(ctx).Set(api.Set{Key: &key, Value: &value, IfRevision: condition}).Execute()).Revision
	}

	first := set("green", nil)
	second := set("red", &first)
	past := must(client.KeysAPI.GetKey(ctx).Key("app/colour").Revision(first).Execute())
	changes := must(client.HistoryAPI.GetHistory(ctx).Key("app/colour").Execute()).Changes
	prefix, apply := "app/", true
	undone := must(client.HistoryAPI.Undo(ctx).Undo(api.Undo{Prefix: &prefix, ToRevision: &first, Apply: &apply}).Execute())
	listed := must(client.KeysAPI.ListKeys(ctx).Prefix(prefix).Execute()).Kvs[0]
	status := must(client.NodeAPI.GetStatus(ctx).Execute())
	fmt.Println(first > 1<<32, past.GetValue(), changes[0].Revision == second, undone.Restored, listed.GetValue(),
		status.Revision == listed.ModRevision)
}
