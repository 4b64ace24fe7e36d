// The column of etcd's Go client. ../README.md says what it does and prints.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const (
	timeout     = 5 * time.Second
	pause       = 200 * time.Millisecond
	lockSeconds = 10
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// Reports one call, and returns whether it has succeeded.
func call(request func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	fmt.Println("call")
	if err := request(ctx); err != nil {
		fmt.Println("failed", err)
		return false
	}
	fmt.Println("ok")
	return true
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
func watch(client *clientv3.Client) {
	responses := client.Watch(context.Background(), "tick", clientv3.WithCreatedNotify())
	<-responses
	go func() {
		for response := range responses {
			if err := response.Err(); err != nil {
				log.Print("the watch has ended: ", err)
			}
			for _, event := range response.Events {
				fmt.Println("event", string(event.Kv.Value))
			}
		}
	}()
}

func writeAndRead(client *clientv3.Client, key, value string) {
	isWritten := call(func(ctx context.Context) error {
		_, err := client.Put(ctx, key, value)
		return err
	})
	if !isWritten {
		return
	}
	call(func(ctx context.Context) error {
		response, err := client.Get(ctx, key)
		if err == nil && (len(response.Kvs) != 1 || string(response.Kvs[0].Value) != value) {
			return fmt.Errorf("wrote %s, and read %v", value, response.Kvs)
		}
		return err
	})
}

func main() {
	endpoints, name := strings.Split(os.Getenv("ENDPOINTS"), ","), os.Getenv("NAME")
	// The client would open each stream at any of its endpoints. It gets the others later, so that the watch and
	// the renewals begin at the node that falls sick. The interval of the pings is the shortest that gRPC allows.
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            endpoints[:1],
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: timeout,
	})
	check(err)
	holdLock(client, name+"/lock")
	watch(client)
	client.SetEndpoints(endpoints...)
	for round := 0; ; round++ {
		writeAndRead(client, name+"/key", strconv.Itoa(round))
		time.Sleep(pause)
	}
}
