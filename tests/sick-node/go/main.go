// The column of etcd's Go client. ../README.md says what it does and prints.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

const (
	timeout     = 10 * time.Second
	lockSeconds = 10
	// The client takes its three endpoints in turn, and reopens a stream after 500 ms. With two calls in that time, a
	// stream would always return to the same node.
	interval = 250 * time.Millisecond
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// The requests and the methods of streams that were sent before.
var sent sync.Map

func noteAttempt(identity any) {
	if _, isRepeated := sent.LoadOrStore(identity, true); isRepeated {
		fmt.Println("retry")
	}
}

// These run inside of the client's own interceptors, so they see each attempt.
var attemptCounters = []grpc.DialOption{
	grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any,
		connection *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		noteAttempt(request)
		return invoke(ctx, method, request, reply, connection, options...)
	}),
	grpc.WithChainStreamInterceptor(func(ctx context.Context, description *grpc.StreamDesc, connection *grpc.ClientConn,
		method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		noteAttempt(method)
		return open(ctx, description, connection, method, options...)
	}),
}

// The default pauses between attempts to connect, except that chance does not decide which store is tried first.
func withoutJitter() grpc.DialOption {
	pauses := backoff.DefaultConfig
	pauses.Jitter = 0
	return grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: 20 * time.Second})
}

func call(label string, request func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	fmt.Println("call", label)
	if err := request(ctx); err != nil {
		fmt.Println("failed", label, err)
	} else {
		fmt.Println("ok", label)
	}
}

func holdLock(client *clientv3.Client, name string) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(lockSeconds))
	check(err)
	check(concurrency.NewMutex(session, name).Lock(context.Background()))
	go func() {
		<-session.Done()
		fmt.Println("lost the session has ended")
	}()
}

// Returns when the watch has begun.
func watch(client *clientv3.Client, name, key, word string) {
	responses := client.Watch(context.Background(), key, clientv3.WithCreatedNotify())
	<-responses
	go func() {
		var err error
		for response := range responses {
			err = response.Err()
			for _, event := range response.Events {
				fmt.Println(word, string(event.Kv.Value))
			}
		}
		fmt.Println("ended", name, err)
	}()
}

func main() {
	endpoints, name := strings.Split(os.Getenv("ENDPOINTS"), ","), os.Getenv("NAME")
	// The client would open each stream at any of its endpoints. It gets the others later, so that the watches and
	// the renewals begin at the node that falls sick. The interval of the pings is the shortest that gRPC allows.
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            endpoints[:1],
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
		DialOptions:          append(attemptCounters, withoutJitter()),
	})
	check(err)
	holdLock(client, name+"/lock")
	watch(client, "busy", "tick", "event")
	watch(client, "quiet", "tick-quiet", "quiet")
	client.SetEndpoints(endpoints...)
	for round := 0; ; round++ {
		time.Sleep(time.Until(time.Now().Truncate(interval).Add(interval)))
		number := strconv.Itoa(round)
		go call("#write-"+number, func(ctx context.Context) error {
			_, err := client.Put(ctx, name+"/key", number)
			return err
		})
		go call("#read-"+number, func(ctx context.Context) error {
			_, err := client.Get(ctx, name+"/key")
			return err
		})
	}
}
