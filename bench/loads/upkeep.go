package main

import (
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
)

// diskUse returns the space that the files of the node occupy, for each extension.
func (n *node) diskUse() map[string]float64 {
	bytes := map[string]float64{}
	// The node deletes files during the walk.
	_ = filepath.Walk(inWork(n.name), func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes[filepath.Ext(path)] += 512 * float64(info.Sys().(*syscall.Stat_t).Blocks)
		}
		return nil
	})
	return bytes
}

func (n *node) diskBytes() (sum float64) {
	for _, bytes := range n.diskUse() {
		sum += bytes
	}
	return sum
}

func (n *node) memoryBytes() float64 { return 1024 * field(n.proc("status"), "RssAnon:") }

func (c *cluster) logSizes() {
	use := c.leader.diskUse()
	log.Printf("  %s has %s MB in memory and %s MB on disk, of which %s are the log and %s files of history", c.store,
		format(c.leader.memoryBytes()/mb), format(c.leader.diskBytes()/mb),
		format((use[".raftlog"]+use[".spare"]+use[".wal"]+use[".tmp"])/mb), format((use[".events"]+use[".images"])/mb))
}

func idle(c *cluster) {
	time.Sleep(time.Until(c.idleSince.Add(*idleTime)))
	headline(c.report(fmt.Sprintf("idle for %v (one round): memory, MB", *idleTime), c.leader.memoryBytes()/mb))
}

func compact(c *cluster) {
	m := c.measure("compaction (one round)", func(m *cost) {
		defer m.beside.repeat(20*time.Millisecond, c.pods.writeAny)()
		m.calls.time(func() error { return errorOf(c.Compact(ctx, c.revision(), clientv3.WithCompactPhysical())) })
	})
	m.report("time, s", m.wall.Seconds())
	m.report("slowest update beside, ms", quantile(m.beside.latencies, 1))
	headline(m.report("size on disk after it, MB", c.leader.diskBytes()/mb))
}

func restart(c *cluster) {
	c.kill()
	began := time.Now()
	c.start()
	headline(c.report("first read after kill -9, ms", ms(time.Since(began))))
}

func (c *cluster) kvctl(output io.Writer, arguments ...string) error {
	command := exec.Command(filepath.Join(*raftkvBin, "kvctl"), "--endpoints", c.leader.peer)
	command.Args, command.Stdout, command.Stderr = append(command.Args, arguments...), output, os.Stderr
	return command.Run()
}

// A counter discards bytes.
type counter struct{ bytes float64 }

func (c *counter) Write(bytes []byte) (int, error) {
	c.bytes += float64(len(bytes))
	return len(bytes), nil
}

func backup(c *cluster) {
	var received counter
	m := c.measure("backup", func(m *cost) {
		defer m.beside.repeat(20*time.Millisecond, c.pods.writeAny)()
		m.calls.time(func() error {
			if c.store != etcd {
				return c.kvctl(&received, "backup", "-")
			}
			snapshot, err := c.Snapshot(ctx)
			if err != nil {
				return err
			}
			defer snapshot.Close()
			return errorOf(io.Copy(&received, snapshot))
		})
	})
	m.report("time, s", m.wall.Seconds())
	m.report("size, MB", received.bytes/mb)
	m.report("memory, MB", m.memory/mb)
}

func member(c *cluster) {
	if c.store != raftkv {
		return
	}
	joiner := newNode(raftkv, 2, oneNode)
	joiner.command = append(joiner.command, "--join", c.leader.peer)
	joiner.start((*exec.Cmd).Start)
	defer joiner.remove()
	joiner.waitFor("/status", joiner.name)
	m := c.measure("a new member", func(m *cost) {
		defer m.beside.repeat(20*time.Millisecond, c.pods.writeAny)()
		defer everyTenSeconds(func() { log.Printf("  the new member has %s MB", format(joiner.diskBytes()/mb)) })()
		check(c.kvctl(nil, "member", "add", joiner.name))
		joiner.waitFor("/health", `"true"`)
	})
	m.report("serves after, s", m.wall.Seconds())
	m.report("its size on disk, MB", joiner.diskBytes()/mb)
	check(c.kvctl(nil, "--timeout", "1m", "member", "remove", joiner.name))
}

// everyTenSeconds shows the progress of a long step until stop is called.
func everyTenSeconds(show func()) (stop func()) {
	ticker, stopped := time.NewTicker(10*time.Second), make(chan struct{})
	go func() {
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				show()
			case <-stopped:
				return
			}
		}
	}()
	return func() { close(stopped) }
}
