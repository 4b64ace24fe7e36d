package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// checkKvbench ends the program before the first load if the load "native" could not run.
func checkKvbench() {
	help, err := exec.Command(*kvbench, "put", "--help").Output()
	if err != nil || *etcdBin != "" && !strings.Contains(string(help), "- etcd:") {
		log.Fatalf("the load native needs kvbench with the feature etcd, and %q is none: set -kvbench", *kvbench)
	}
}

// A benchResult is the output of kvbench.
type benchResult struct {
	Rate               float64 `json:"operations_per_second"`
	CPU                float64 `json:"server_cpu_us_per_operation"`
	OwnCPU             float64 `json:"client_cpu_us_per_operation"`
	Errors             map[string]int
	Misses, Operations int
}

func runKvbench(warmup time.Duration, arguments ...string) (result benchResult) {
	command := exec.Command(*kvbench, append(arguments, "--keys", fmt.Sprint(scaled(100000)), "--warmup", warmup.String(), "--output", "json")...)
	command.Stderr = os.Stderr
	check(json.Unmarshal(must(command.Output()), &result))
	return result
}

// bench runs kvbench, which takes less of the shared cores than etcd's client, and speaks the protocol of each store.
func (c *cluster) bench(workload string, warmup time.Duration, flags ...string) benchResult {
	var pids, endpoints []string
	// A native client finds the leader. One of etcd calls all endpoints in turn.
	target, route := "native", "leader"
	for _, n := range c.nodes {
		pids = append(pids, fmt.Sprint(n.process.Process.Pid))
		endpoint := n.peer
		if c.store == etcd {
			target, route, endpoint = "etcd", "endpoints", n.client
		}
		endpoints = append(endpoints, endpoint)
	}
	arguments := []string{workload, "--target", target, "--endpoints", strings.Join(endpoints, ","), "--route", route,
		"--server-pids", strings.Join(pids, ",")}
	return runKvbench(warmup, append(append(arguments, c.leader.tls.flags("admin")...), flags...)...)
}

func warmup() time.Duration { return time.Duration(scaled(500)) * time.Millisecond }

func crowdFlags(clients, connections int) []string {
	return []string{"--clients", fmt.Sprint(clients), "--connections", fmt.Sprint(connections), "--preload", "never",
		"--duration", fmt.Sprint(scaled(3000), "ms")}
}

// putsAndGets returns the rate of each workload.
func (c *cluster) putsAndGets(clients, connections int, kind string) map[string]float64 {
	if !c.hasNativeKeys {
		c.bench("get", 0, "--clients", "256", "--preload", "always", "--operations", "1")
		c.hasNativeKeys = true
	}
	rates := map[string]float64{}
	for _, workload := range []string{"put", "get"} {
		c.settle()
		before, allBefore := c.leader.threadTimes(), c.cpu()
		result := c.bench(workload, warmup(), crowdFlags(clients, connections)...)
		name := fmt.Sprintf("kvbench, %s clients on %s connections%s, %s", grouped(clients), grouped(connections), kind, workload)
		headline(c.report(name+": per second", result.Rate))
		c.report(name+": CPU for each, µs", result.CPU)
		c.report(name+": share of the load in the CPU, %", 100*result.OwnCPU/(result.OwnCPU+result.CPU))
		// The times of the threads include the warm-up, so each gets its share of the measured CPU.
		after, all := c.leader.threadTimes(), c.cpu()-allBefore
		for _, thread := range []string{"node", "http", "log"} {
			if c.store != etcd {
				c.report(name+": thread "+thread+", µs", result.CPU*ms(after[thread]-before[thread])/ms(all))
			}
		}
		for cause, count := range result.Errors {
			c.reportFailures(name, count, cause)
		}
		c.reportFailures(name, result.Misses, "a key is lost")
		rates[workload] = result.Rate
	}
	return rates
}

func native(c *cluster) {
	c.putsAndGets(256, 16, "")
	rates := c.putsAndGets(256, 256, "")
	if c.store == raftkv && *valkey != "" {
		compareWithValkey(c, rates)
	}
	if c.store != etcd {
		c.putsAndGets(1024, 16, "")
		c.putsAndGets(1024, 1024, "")
	}
}

// nativeWithTLS leaves out etcd, to which kvbench speaks no TLS.
func nativeWithTLS(c *cluster) {
	if c.store != etcd {
		c.putsAndGets(256, 256, " with TLS")
	}
}

// compareWithValkey runs the same load on one new server that syncs each write.
func compareWithValkey(c *cluster, rates map[string]float64) {
	address, directory := freeAddress(), must(os.MkdirTemp(*work, "valkey"))
	host, port, _ := strings.Cut(address, ":")
	n := &node{name: filepath.Base(directory), command: []string{*valkey, "--bind", host, "--port", port, "--dir", directory,
		"--appendonly", "yes", "--appendfsync", "always", "--save", ""}}
	n.start((*exec.Cmd).Start)
	defer n.remove()
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(10 * time.Millisecond) {
		if connection, err := net.Dial("tcp", address); err == nil {
			check(connection.Close())
			break
		}
	}
	target := []string{"--target", "redis", "--endpoints", address}
	runKvbench(0, append([]string{"get", "--clients", "256", "--preload", "always", "--operations", "1"}, target...)...)
	for _, workload := range []string{"put", "get"} {
		result := runKvbench(warmup(), append(append([]string{workload}, target...), crowdFlags(256, 256)...)...)
		headline(c.report("kvbench, 256 clients on 256 connections, "+workload+": ratio to one Valkey server", rates[workload]/result.Rate))
	}
}
