// Informer follows the ConfigMaps of the namespace "test" with client-go, and keeps a sorted list of their
// names, values and resource versions in a file.
//
// Usage: informer URL CA-FILE TOKEN OUTPUT-FILE
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: informer URL CA-FILE TOKEN OUTPUT-FILE")
	}
	config := rest.Config{Host: os.Args[1], TLSClientConfig: rest.TLSClientConfig{CAFile: os.Args[2]}, BearerToken: os.Args[3]}
	resource := schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}
	maps := dynamic.NewForConfigOrDie(&config).Resource(resource).Namespace("test")
	ctx := context.Background()
	informer := cache.NewSharedInformer(&cache.ListWatch{
		ListFunc: func(options meta.ListOptions) (runtime.Object, error) {
			log.Printf("listing from version %q", options.ResourceVersion)
			return maps.List(ctx, options)
		},
		WatchFunc: func(options meta.ListOptions) (watch.Interface, error) {
			return maps.Watch(ctx, options)
		},
	}, &unstructured.Unstructured{}, 0)
	go informer.Run(ctx.Done())
	for range time.Tick(500 * time.Millisecond) {
		if err := save(informer.GetStore(), os.Args[4]); err != nil {
			log.Fatal(err)
		}
	}
}

// save replaces the file atomically.
func save(store cache.Store, path string) error {
	var lines []string
	for _, item := range store.List() {
		object := item.(*unstructured.Unstructured)
		value, _, err := unstructured.NestedString(object.Object, "data", "value")
		if err != nil {
			return err
		}
		lines = append(lines, fmt.Sprintln(object.GetName(), value, object.GetResourceVersion()))
	}
	slices.Sort(lines)
	if err := os.WriteFile(path+".new", []byte(strings.Join(lines, "")), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
