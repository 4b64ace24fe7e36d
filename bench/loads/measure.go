package main

import (
	"fmt"
	"log"
	"math"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	writers = 64
	kb      = 1e3
	mb      = 1e6
)

// A series collects the outcomes of calls.
type series struct {
	lock      sync.Mutex
	latencies []float64
	failures  int
	failure   error
}

func (s *series) time(call func() error) error {
	began := time.Now()
	err := call()
	took := time.Since(began)
	s.lock.Lock()
	defer s.lock.Unlock()
	s.latencies = append(s.latencies, ms(took))
	if err != nil {
		s.failures, s.failure = s.failures+1, err
	}
	return err
}

// each makes the calls 0 to n-1. Client c makes those with i % clients == c, in order.
func (s *series) each(n, clients int, call func(i int) error) {
	var group sync.WaitGroup
	for client := 0; client < clients; client++ {
		group.Add(1)
		go func(i int) {
			defer group.Done()
			for ; i < n; i += clients {
				s.time(func() error { return call(i) })
			}
		}(client)
	}
	group.Wait()
}

// repeat makes a call in the background, with pauses, until stop is called.
func (s *series) repeat(pause time.Duration, call func(i int) error) (stop func()) {
	var stopped atomic.Bool
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; i == 0 || !stopped.Load(); i++ {
			s.time(func() error { return call(i) })
			time.Sleep(pause)
		}
	}()
	return func() {
		stopped.Store(true)
		<-done
	}
}

// prepare makes calls that are not measured and must succeed.
func prepare(n int, call func(i int) error) {
	var s series
	s.each(n, writers, call)
	check(s.failure)
}

func quantile(values []float64, q float64) float64 {
	sort.Float64s(values)
	return values[int(q*float64(len(values)-1)+0.5)]
}

func ms(d time.Duration) float64 { return d.Seconds() * 1e3 }

// A cost is the outcome of a measurement. Its counters are sums over the nodes.
type cost struct {
	cluster *cluster
	name    string
	// The measured calls, and other ones that run beside them.
	calls, beside series
	wall, cpu     time.Duration
	// CPU time of the leader's threads.
	threads map[string]time.Duration
	// Bytes to and from the device, syncs of the log, and the peak of memory without mapped files.
	written, read, syncs, memory float64
}

func (c *cluster) sum(file func(*node) string, name string) (sum float64) {
	for _, n := range c.nodes {
		sum += field(file(n), name)
	}
	return sum
}

func (c *cluster) cpu() (sum time.Duration) {
	for _, n := range c.nodes {
		sum += n.cpu()
	}
	return sum
}

// settle waits for the end of background work, so that it counts for the load that caused it.
func (c *cluster) settle() {
	attempts := 300
	if c.pods == nil {
		// A small store has little such work, and heartbeats alone can keep a slow machine above the limit.
		attempts = 5
	}
	for ; attempts > 0; attempts-- {
		before := c.cpu()
		time.Sleep(200 * time.Millisecond)
		if c.cpu()-before < time.Duration(len(c.nodes))*4*time.Millisecond {
			return
		}
	}
}

func (c *cluster) measure(name string, body func(*cost)) *cost {
	io := func(n *node) string { return n.proc("io") }
	status := func(n *node) string { return n.proc("status") }
	syncs := func() float64 {
		return c.sum(func(n *node) string { return n.page("/metrics") }, "etcd_disk_wal_fsync_duration_seconds_count ")
	}
	m := &cost{cluster: c, name: name}
	c.settle()
	m.syncs, m.written, m.read = -syncs(), -c.sum(io, "write_bytes:"), -c.sum(io, "read_bytes:")
	cpu, threadsBefore := c.cpu(), c.leader.threadTimes()
	stop := new(series).repeat(20*time.Millisecond, func(int) error {
		m.memory = math.Max(m.memory, 1024*c.sum(status, "RssAnon:"))
		return nil
	})
	began := time.Now()
	body(m)
	m.wall = time.Since(began)
	c.settle()
	stop()
	m.cpu, m.threads = c.cpu()-cpu, c.leader.threadTimes()
	for thread := range m.threads {
		m.threads[thread] -= threadsBefore[thread]
		if *threads && c.store != etcd && m.threads[thread]*30 > m.cpu {
			m.report("thread "+thread+", µs for each", m.each(ms(m.threads[thread])*1e3))
		}
	}
	m.written += c.sum(io, "write_bytes:")
	m.read += c.sum(io, "read_bytes:")
	m.syncs += syncs()
	for _, s := range []*series{&m.calls, &m.beside} {
		c.reportFailures(name, s.failures, s.failure)
	}
	return m
}

// measureCalls measures n calls by a number of clients.
func (c *cluster) measureCalls(name string, n, clients int, call func(i int) error) *cost {
	return c.measure(name, func(m *cost) { m.calls.each(n, clients, call) })
}

// each divides an amount by the number of calls.
func (m *cost) each(amount float64) float64 {
	return amount / math.Max(1, float64(len(m.calls.latencies)))
}

func (m *cost) reportRate() string {
	return m.report("per second", float64(len(m.calls.latencies))/m.wall.Seconds())
}

func (m *cost) reportCPU() string { return m.report("CPU for each, µs", m.each(ms(m.cpu)*1e3)) }

var (
	failedCalls int
	// A signal prints the table while a load runs.
	tableLock sync.Mutex
	rows      []string
	figures   = map[string]map[store][]float64{}
	headlines = map[string]bool{}
)

func (m *cost) report(figure string, value float64) (row string) {
	return m.cluster.report(m.name+": "+figure, value)
}

func (c *cluster) report(row string, value float64) string {
	tableLock.Lock()
	defer tableLock.Unlock()
	if figures[row] == nil {
		rows, figures[row] = append(rows, row), map[store][]float64{}
	}
	figures[row][c.store] = append(figures[row][c.store], value)
	log.Printf("  %s: %s", row, format(value))
	return row
}

// headline adds a row to the table of -summary.
func headline(row string) {
	tableLock.Lock()
	defer tableLock.Unlock()
	headlines[row] = true
}

func (c *cluster) reportFailures(name string, count int, cause any) {
	if count == 0 {
		return
	}
	log.Printf("%s, %s: %d calls failed: %v", name, c.store, count, cause)
	headline(c.report(name+": FAILED calls", float64(count)))
	if c.store == raftkv {
		failedCalls += count
	}
}

func format(value float64) string {
	if value >= 10 || value == 0 {
		return grouped(int(value + 0.5))
	}
	return fmt.Sprintf("%.2g", value)
}

func printTable() {
	tableLock.Lock()
	defer tableLock.Unlock()
	rivals := []store{etcd}
	if *formerBin != "" {
		rivals = append(rivals, former)
	}
	fmt.Printf("| median of %d, %s pods of %s to %s KB | raftkv |",
		*rounds, grouped(*objects), format(float64(*minBytes)/kb), format(float64(*maxBytes)/kb))
	for _, rival := range rivals {
		fmt.Printf(" %s | ratio |", rival)
	}
	fmt.Printf("\n|---|---|%s\n", strings.Repeat("---|---|", len(rivals)))
	for _, row := range rows {
		if *summary && !headlines[row] {
			continue
		}
		own, ownCell := medianOf(figures[row][raftkv])
		fmt.Printf("| %s | %s |", row, ownCell)
		for _, rival := range rivals {
			theirs, cell := medianOf(figures[row][rival])
			ratio := ""
			if ownCell != "" && theirs > 0 {
				ratio = format(own / theirs)
			}
			fmt.Printf(" %s | %s |", cell, ratio)
		}
		fmt.Println()
	}
}

// medianOf also returns the text of its cell, which is empty without values.
func medianOf(values []float64) (float64, string) {
	if len(values) == 0 {
		return 0, ""
	}
	median := quantile(values, 0.5)
	return median, format(median)
}
