package main

// What metrics cost: nodes with an http-port that is scraped, beside nodes without one.
// Two groups of three get the closed load of standalone.go in turn. All nodes of one are scraped
// each second.

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"
)

const (
	scrapeInterval = time.Second
	scrapedTime    = 3 * time.Second // of each sample at scale 1
)

func (b *bench) metrics(ctx context.Context) error {
	scraped := groupOfThree()
	scraped.http = true
	for _, sys := range b.systems {
		err := b.with(ctx, sys, groupOfThree(), func(without *servers) error {
			return b.with(ctx, sys, scraped, func(with *servers) error {
				return b.compareScraped(ctx, without, with)
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// compareScraped runs the patterns on both clusters in turn. Every other round has the reverse
// order.
func (b *bench) compareScraped(ctx context.Context, both ...*servers) error {
	keys := both[0].taggedKeys(b.scaled(usualKeys/keysPerTag, 10))
	for _, v := range both {
		if err := keys.fill(ctx, way{addrs: v.Addrs()[:1]}); err != nil {
			return err
		}
	}
	all := slices.DeleteFunc(patterns(), func(p pattern) bool {
		return !b.wants(p.id) || b.only == nil && (p.oneTag || p.clients == 1)
	})
	rate := compare(both[0].String()+", requests/s", thousands)
	cpu := compare("CPU s per million requests, all servers", twoDigits)
	for round := range b.rounds {
		for _, p := range all {
			drive := func(b *bench, ctx context.Context, v *servers, _ workload) (sample, error) {
				stop := v.scrape(ctx)
				got, err := keys.run(ctx, way{addrs: v.Addrs()[:1]}, p, b.lasting(scrapedTime))
				return got, cmp.Or(stop(), err)
			}
			for _, v := range both {
				got, err := b.sample(ctx, v, workload{title: p.title, drive: drive})
				if err != nil {
					return err
				}
				name := "without http-port"
				if v.http {
					name = "scraped each second"
				}
				rate.add(name, p.title, got.rate)
				cpu.add(name, p.title, got.cpu)
				b.note("round %d  %-28s %-20s %10s/s  %7.2f CPU s per million",
					round+1, p.title, name, thousands(got.rate), got.cpu)
			}
		}
		slices.Reverse(both)
	}
	return cmp.Or(b.printTable(transposed(rate.table())), b.printTable(transposed(cpu.table())))
}

// scrape fetches the metrics of all nodes, if they have an http-port, now and then at each
// scrapeInterval. stop ends that, and returns the first failure.
func (v *servers) scrape(ctx context.Context) (stop func() error) {
	quit, failure := make(chan struct{}), make(chan error)
	go func() {
		var err error
		for tick := time.Tick(scrapeInterval); ; {
			for i := 0; v.http && i < v.Len(); i++ {
				err = cmp.Or(err, fetch(ctx, "http://"+v.HTTPAddr(i)+"/metrics"))
			}
			select {
			case <-tick:
			case <-quit:
				failure <- err
				return
			}
		}
	}()
	return func() error {
		close(quit)
		return <-failure
	}
}

// fetch reads a page. It asks for gzip, as Prometheus does, and leaves it packed.
func fetch(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept-Encoding", "gzip")
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, answer.Status)
	}
	_, err = io.Copy(io.Discard, answer.Body)
	return err
}
