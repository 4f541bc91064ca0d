// SPDX-License-Identifier: Apache-2.0

// The visits that use the etcd API, through gRPC or HTTP.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func errorOf[T any](_ T, err error) error { return err }

func nextEvents(watch clientv3.WatchChan) ([]*clientv3.Event, error) {
	response := <-watch
	if len(response.Events) == 0 {
		return nil, cmp.Or(response.Err(), errors.New("the watch has ended"))
	}
	return response.Events, nil
}

// lease writes and watches a new key with a lease, which is then revoked or left to expire.
func (v *visit) lease() error {
	return v.withEtcd("app", func(client *clientv3.Client) error {
		lease, err := client.Grant(v.ctx, 3)
		if err != nil {
			return err
		}
		key := "leased/" + v.name
		put, err := client.Put(v.ctx, key, v.name, clientv3.WithLease(lease.ID))
		if err != nil {
			return err
		}
		if _, err = nextEvents(client.Watch(v.ctx, key, clientv3.WithRev(put.Header.Revision))); err != nil {
			return err
		}
		if oneIn(2) {
			return errorOf(client.Revoke(v.ctx, lease.ID))
		}
		return errorOf(client.KeepAliveOnce(v.ctx, lease.ID))
	})
}

// watch consumes a message, and then either acks and leaves the queue, or vanishes.
func (v *visit) watch() error {
	return v.withEtcd("app", func(client *clientv3.Client) error {
		queue := "/q/churn-" + v.name
		consumer := fmt.Sprintf("%s/c/00000000-0000-4000-8000-%.12s", queue, v.name)
		if _, err := client.Put(v.ctx, consumer, ";prefetch=4"); err != nil {
			return err
		}
		watch := client.Watch(v.ctx, consumer)
		if _, err := client.Put(v.ctx, queue+"/p/"+v.name, string(payload())); err != nil {
			return err
		}
		count("messages", 1)
		events, err := nextEvents(watch)
		if err != nil || oneIn(2) {
			return err
		}
		return cmp.Or(errorOf(client.Delete(v.ctx, string(events[0].Kv.Key))), errorOf(client.Delete(v.ctx, consumer)))
	})
}

// user adds a user with a role, logs in as that user, and deletes both.
func (v *visit) user() error {
	defer insist("delete the user "+v.name, func(cleanup *visit) error {
		return cleanup.withEtcd("root", func(client *clientv3.Client) error {
			if _, err := client.UserDelete(cleanup.ctx, v.name); err != nil && !errors.Is(err, rpctypes.ErrUserNotFound) {
				return err
			}
			if _, err := client.RoleDelete(cleanup.ctx, v.name); !errors.Is(err, rpctypes.ErrRoleNotFound) {
				return err
			}
			return nil
		})
	})
	return v.withEtcd("root", func(client *clientv3.Client) error {
		return cmp.Or(
			errorOf(client.UserAdd(v.ctx, v.name, *password)),
			errorOf(client.RoleAdd(v.ctx, v.name)),
			errorOf(client.UserGrantRole(v.ctx, v.name, v.name)),
			errorOf(client.RoleGrantPermission(v.ctx, v.name, "/nats/", "/nats0", clientv3.PermissionType(clientv3.PermReadWrite))),
			v.request(v.name))
	})
}

// http logs in at the JSON gateway or scrapes the metrics, with HTTP/1.1 or HTTP/2.
func (v *visit) http() error {
	client := http.Client{Transport: &http.Transport{Dial: v.Dial, TLSClientConfig: tlsConfig.Clone(), ForceAttemptHTTP2: oneIn(2)}}
	method, path, body := "POST", "/v3/auth/authenticate", fmt.Sprintf(`{"name": "app", "password": %q}`, *password)
	if oneIn(4) {
		method, path, body = "GET", "/metrics", ""
	}
	request := must(http.NewRequestWithContext(v.ctx, method, "https://"+anyNode().etcd+path, strings.NewReader(body)))
	if method == "GET" {
		request.SetBasicAuth("root", *password)
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, response.Status)
	}
	return errorOf(io.Copy(io.Discard, response.Body))
}
