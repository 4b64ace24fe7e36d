package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
)

// checkKvbench ends the program before the first load if the load "native" could not run.
func checkKvbench() {
	help, err := exec.Command(*kvbench, "put", "--help").Output()
	if err != nil || *etcdBin != "" && !strings.Contains(string(help), "- etcd:") {
		log.Fatalf("the load native needs kvbench with the feature etcd, and %q is none: set -kvbench", *kvbench)
	}
}

// native uses kvbench, which takes less of the shared cores than etcd's client, and speaks the protocol of each store.
func native(c *cluster) {
	run := func(workload string, flags ...string) (result struct {
		Rate               float64 `json:"operations_per_second"`
		CPU                float64 `json:"server_cpu_us_per_operation"`
		Errors             map[string]int
		Misses, Operations int
	}) {
		// A native client finds the leader. One of etcd calls all endpoints in turn.
		target, route := "native", "leader"
		if c.store == etcd {
			target, route = "etcd", "endpoints"
		}
		var pids, endpoints []string
		for _, n := range c.nodes {
			pids = append(pids, fmt.Sprint(n.process.Process.Pid))
			endpoints = append(endpoints, map[store]string{raftkv: n.peer, etcd: n.client}[c.store])
		}
		command := exec.Command(*kvbench, workload, "--target", target, "--endpoints", strings.Join(endpoints, ","), "--route", route,
			"--clients", "256", "--keys", fmt.Sprint(scaled(100000)), "--server-pids", strings.Join(pids, ","),
			"--warmup", fmt.Sprint(scaled(500), "ms"), "--output", "json")
		command.Args, command.Stderr = append(command.Args, flags...), os.Stderr
		c.settle()
		check(json.Unmarshal(must(command.Output()), &result))
		return result
	}
	if !c.hasNativeKeys {
		run("get", "--preload", "always", "--operations", "1")
		c.hasNativeKeys = true
	}
	for _, workload := range []string{"put", "get"} {
		result := run(workload, "--preload", "never", "--duration", fmt.Sprint(scaled(3000), "ms"))
		name := "three nodes, 256 bytes, kvbench with 256 clients, " + workload
		headline(c.report(name+": per second", result.Rate))
		c.report(name+": CPU for each, µs", result.CPU)
		for cause, count := range result.Errors {
			c.reportFailures(name, count, cause)
		}
		c.reportFailures(name, result.Misses, "a key is lost")
	}
}
