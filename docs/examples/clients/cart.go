package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"time"
)

var nodes = []string{"http://127.0.0.1:9701", "http://127.0.0.1:9801", "http://127.0.0.1:9901"}

type answer struct {
	Values  []struct{ Value []byte } // base64 in JSON
	Context json.RawMessage
	Error   struct {
		Message   string
		Retryable bool
	}
}

type tryAgain struct {
	error
	after time.Duration
}

func call(ctx context.Context, method, url string, body any) (seen answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	data, err := json.Marshal(body)
	if err != nil {
		return seen, err
	}
	request, err := http.NewRequestWithContext(ctx, method, url+"?timeout=1s", bytes.NewReader(data))
	if err != nil {
		return seen, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return seen, tryAgain{err, 0} // no connection, or no answer
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&seen); err != nil {
		return seen, tryAgain{err, 0}
	}
	absent := response.StatusCode == http.StatusNotFound && method == http.MethodGet
	if response.StatusCode < 300 || absent {
		return seen, nil // an absent key may have the context of a deleted value
	}
	err = errors.New(seen.Error.Message)
	if seen.Error.Retryable || response.StatusCode == http.StatusConflict {
		after, _ := time.ParseDuration(response.Header.Get("retry-after") + "s")
		err = tryAgain{err, after}
	}
	return seen, err
}

func add(ctx context.Context, item, url string) error {
	seen, err := call(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	items := []string{item}
	for _, sibling := range seen.Values {
		var cart []string
		if err := json.Unmarshal(sibling.Value, &cart); err != nil {
			return err
		}
		items = append(items, cart...)
	}
	slices.Sort(items)
	value, err := json.Marshal(slices.Compact(items))
	if err != nil {
		return err
	}
	_, err = call(ctx, http.MethodPut, url, map[string]any{"value": value, "context": seen.Context})
	return err
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	pause := 20 * time.Millisecond
	for turn := rand.IntN(len(nodes)); ; turn++ {
		err := add(ctx, os.Args[1], nodes[turn%len(nodes)]+"/kv/cart")
		if err == nil {
			return
		}
		again, ok := errors.AsType[tryAgain](err)
		if !ok || ctx.Err() != nil {
			log.Fatal(err)
		}
		time.Sleep(max(again.after, pause/2+rand.N(pause/2)))
		pause = min(2*pause, 500*time.Millisecond)
	}
}
