// Runs usual applications of go-redis on a ring whose nodes are killed meanwhile, and fails if a promise is broken.
//
// $NODES has the addresses of the nodes, $CLUSTER_NODES those for cluster clients, separated by commas; $SECONDS says how
// long the applications run.
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

var (
	ctx      = context.Background()
	seconds  = must(strconv.Atoi(os.Getenv("SECONDS")))
	end      = time.Now().Add(time.Duration(seconds) * time.Second)
	run      = strconv.FormatInt(time.Now().UnixNano(), 36)
	cluster  = redis.NewClusterClient(&redis.ClusterOptions{Addrs: strings.Split(os.Getenv("CLUSTER_NODES"), ",")})
	nodes    = clients(0)
	agreeing = clients(1)
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// clients returns a client for each node, without retries: they would repeat an INCR whose answer was lost.
func clients(database int) []*redis.Client {
	var made []*redis.Client
	for address := range strings.SplitSeq(os.Getenv("NODES"), ",") {
		made = append(made, redis.NewClient(&redis.Options{Addr: address, DB: database, MaxRetries: -1}))
	}
	return made
}

func runs() bool { return time.Now().Before(end) }

// untilDone makes a change that may be made twice, until it succeeds, for half a minute.
func untilDone(change func() error) error {
	for patience := time.Now().Add(30 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		if err := change(); err == nil || time.Now().After(patience) {
			return err
		}
	}
}

// sessions reads each session as it was written last: a read sees every write that was answered before.
func sessions() (int, error) {
	key := "{session:" + run + "}"
	for page := 1; ; page++ {
		session := map[string]string{"user": "gopher", "pages": strconv.Itoa(page)}
		err := untilDone(func() error {
			_, err := cluster.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
				pipe.HSet(ctx, key, session)
				pipe.Expire(ctx, key, 10*time.Minute)
				return nil
			})
			return err
		})
		var found map[string]string
		if err == nil {
			err = untilDone(func() (err error) { found, err = cluster.HGetAll(ctx, key).Result(); return })
		}
		if err == nil && !maps.Equal(found, session) {
			err = fmt.Errorf("the session is %v after %v", found, session)
		}
		if err != nil || !runs() {
			return page, err
		}
	}
}

// counter counts at all nodes at once.
func counter() (int, error) {
	key := "visits:" + run
	var answered, unknown atomic.Int64
	var counting sync.WaitGroup
	for _, node := range nodes {
		counting.Go(func() {
			for runs() {
				err := node.Incr(ctx, key).Err()
				var refused redis.Error
				switch {
				case err == nil:
					answered.Add(1)
					continue
				case !errors.As(err, &refused) || strings.HasPrefix(err.Error(), "ERR"):
					unknown.Add(1)
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	counting.Wait()
	var value int64
	err := untilDone(func() (err error) { value, err = cluster.Get(ctx, key).Int64(); return })
	if err == nil && (value < answered.Load() || value > answered.Load()+unknown.Load()) {
		err = fmt.Errorf("%d after %d additions and %d unknown ones", value, answered.Load(), unknown.Load())
	}
	return int(answered.Load()), err
}

// queue passes jobs through a list with blocking pops. Each job that was accepted reaches a worker.
func queue() (int, error) {
	todo, doing := "{jobs:"+run+"}todo", "{jobs:"+run+"}doing"
	var accepted, done sync.Map
	var produced atomic.Bool
	var working sync.WaitGroup
	for range 3 {
		working.Go(func() {
			for {
				job, err := cluster.BLMove(ctx, todo, doing, "LEFT", "RIGHT", time.Second).Result()
				switch {
				case err == nil:
					done.Store(job, true)
					cluster.LRem(ctx, doing, 1, job)
				case errors.Is(err, redis.Nil) && produced.Load():
					return
				case !errors.Is(err, redis.Nil):
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	jobs := 0
	for job := 0; runs(); job++ {
		if cluster.RPush(ctx, todo, job).Err() == nil {
			accepted.Store(strconv.Itoa(job), true)
			jobs++
		}
	}
	produced.Store(true)
	working.Wait()
	// Jobs whose worker did not get the answer are still in the second list.
	for _, list := range []string{doing, todo} {
		err := untilDone(func() error {
			left, err := cluster.LRange(ctx, list, 0, -1).Result()
			for _, job := range left {
				done.Store(job, true)
			}
			return err
		})
		if err != nil {
			return jobs, err
		}
	}
	var err error
	accepted.Range(func(job, _ any) bool {
		if _, found := done.Load(job); !found {
			err = errors.Join(err, fmt.Errorf("job %v is lost", job))
		}
		return true
	})
	return jobs, err
}

var free = redis.NewScript(`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`)

// lock takes a lock with three clients, in the database whose owners agree, and frees it by the usual script.
func lock() (int, error) {
	key := "lock:" + run
	var inside, taken, shared atomic.Int64
	var taking sync.WaitGroup
	for at, node := range agreeing {
		taking.Go(func() {
			for turn := 0; runs(); turn++ {
				token := fmt.Sprintf("%d:%d", at, turn)
				if got, err := node.SetNX(ctx, key, token, 5*time.Second).Result(); err == nil && got {
					if inside.Add(1) > 1 {
						shared.Add(1)
					}
					taken.Add(1)
					time.Sleep(2 * time.Millisecond)
					inside.Add(-1)
					free.Run(ctx, node, []string{key}, token)
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	taking.Wait()
	if shared.Load() > 0 || taken.Load() == 0 {
		return int(taken.Load()), fmt.Errorf("taken %d times, %d of them while another had it", taken.Load(), shared.Load())
	}
	return int(taken.Load()), nil
}

// leaderboard ranks players by scores that only grow.
func leaderboard() (int, error) {
	key, scores := "scores:"+run, map[string]float64{}
	for turn := 1; ; turn++ {
		player := fmt.Sprintf("player-%d", turn%20)
		scores[player] = float64(turn)
		err := untilDone(func() error {
			return cluster.ZAdd(ctx, key, redis.Z{Score: float64(turn), Member: player}).Err()
		})
		if err == nil && turn%50 == 0 {
			var ranked []redis.Z
			err = untilDone(func() (err error) { ranked, err = cluster.ZRevRangeWithScores(ctx, key, 0, 9).Result(); return })
			best := slices.SortedFunc(maps.Keys(scores), func(one, other string) int { return int(scores[other] - scores[one]) })
			for at, player := range best[:10] {
				if err == nil && (len(ranked) != 10 || ranked[at].Member != player || ranked[at].Score != scores[player]) {
					err = fmt.Errorf("the ranking is %v instead of %v", ranked, best[:10])
				}
			}
		}
		if err != nil || !runs() {
			return turn, err
		}
	}
}

func main() {
	logging.Disable() // each command reports its own errors
	applications := map[string]func() (int, error){
		"sessions": sessions, "counter": counter, "queue": queue, "lock": lock, "leaderboard": leaderboard,
	}
	var broken atomic.Bool
	var running sync.WaitGroup
	for name, application := range applications {
		running.Go(func() {
			if times, err := application(); err != nil {
				broken.Store(true)
				fmt.Printf("go-redis: %s: %v\n", name, err)
			} else {
				fmt.Printf("go-redis: %s: %d times\n", name, times)
			}
		})
	}
	running.Wait()
	if broken.Load() {
		os.Exit(1)
	}
}
