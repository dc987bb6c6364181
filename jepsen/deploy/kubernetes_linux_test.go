package deploy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

const namespace = "shop"

// object has the fields of Services, StatefulSets, Jobs and disruption budgets that the test reads.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		Selector struct {
			MatchLabels labels `yaml:"matchLabels"`
			Labels      labels `yaml:",inline"` // of a Service
		}
		Ports []struct {
			Port       int
			TargetPort string `yaml:"targetPort"`
		}
		ClusterIP       string `yaml:"clusterIP"`
		PublishNotReady bool   `yaml:"publishNotReadyAddresses"`
		ServiceName     string `yaml:"serviceName"`
		Policy          string `yaml:"podManagementPolicy"`
		MaxUnavailable  int    `yaml:"maxUnavailable"`
		Replicas        int
		Update          struct{ Type string } `yaml:"updateStrategy"`
		Template        podTemplate
		Claims          []object `yaml:"volumeClaimTemplates"`
	}
}

type labels map[string]string

// selects reports whether a pod with the other labels has all of these.
func (l labels) selects(other labels) bool {
	for key, value := range l {
		if other[key] != value {
			return false
		}
	}
	return len(l) > 0
}

type podTemplate struct {
	Metadata struct{ Labels labels }
	Spec     struct {
		Containers []podContainer
		Volumes    []struct{ Name string }
		Security   struct {
			FSGroup int `yaml:"fsGroup"`
		} `yaml:"securityContext"`
	}
}

type podContainer struct {
	Image string
	Args  []string
	Env   []struct {
		Name string
		From struct {
			Field struct {
				Path string `yaml:"fieldPath"`
			} `yaml:"fieldRef"`
			Secret struct{ Name, Key string } `yaml:"secretKeyRef"`
		} `yaml:"valueFrom"`
	}
	Ports []struct {
		Name string
		Port int `yaml:"containerPort"`
	}
	Mounts []struct {
		Name string
		Path string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
	Security struct {
		ReadOnly bool `yaml:"readOnlyRootFilesystem"`
	} `yaml:"securityContext"`
	Lifecycle struct {
		PreStop struct{ Exec struct{ Command []string } } `yaml:"preStop"`
	}
	Startup   probe `yaml:"startupProbe"`
	Liveness  probe `yaml:"livenessProbe"`
	Readiness probe `yaml:"readinessProbe"`
}

type probe struct {
	Get struct{ Path, Port string } `yaml:"httpGet"`
}

// port returns the number of a named port, or 0.
func (c podContainer) port(name string) int {
	for _, p := range c.Ports {
		if p.Name == name {
			return p.Port
		}
	}
	return 0
}

// readManifests returns the objects of deploy/kubernetes by kind and name.
func readManifests(t *testing.T) map[string]object {
	objects := map[string]object{}
	text := readFile(t, checkout, "deploy/kubernetes/redoubt.yaml")
	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var o object
		err := decoder.Decode(&o)
		if errors.Is(err, io.EOF) {
			return objects
		}
		must(t, err)
		objects[o.Kind+"/"+o.Metadata.Name] = o
	}
}

// TestManifestsFit: the objects name each other's labels and ports, and this release's image.
func TestManifestsFit(t *testing.T) {
	objects := readManifests(t)
	set, job := objects["StatefulSet/redoubt"].Spec, objects["Job/redoubt-create"].Spec
	for name, o := range objects {
		for _, c := range o.Spec.Template.Spec.Containers {
			if c.Image != "redoubt:"+config.Version {
				t.Errorf("%s has the image %s", name, c.Image)
			}
		}
		if o.Kind == "Job" {
			continue
		}
		selector := o.Spec.Selector.MatchLabels
		if o.Kind == "Service" {
			selector = o.Spec.Selector.Labels
		}
		if !selector.selects(set.Template.Metadata.Labels) ||
			selector.selects(job.Template.Metadata.Labels) {
			t.Errorf("%s must select the nodes, and not the Job's pod: %v", name, selector)
		}
		for _, p := range o.Spec.Ports {
			if set.Template.Spec.Containers[0].port(p.TargetPort) == 0 {
				t.Errorf("%s leads to the port %q, which the pods do not have", name, p.TargetPort)
			}
		}
	}
	headless := objects["Service/"+set.ServiceName].Spec
	if headless.ClusterIP != "None" || !headless.PublishNotReady || set.Policy != "Parallel" {
		t.Error("pods must be started, and have names, while others are not ready")
	}
	if set.Update.Type != "OnDelete" {
		t.Error("a rolling update of Parallel pods may delete one while another is down")
	}
	node := set.Template.Spec.Containers[0]
	if len(node.Lifecycle.PreStop.Exec.Command) == 0 {
		t.Error("a pod must serve until the Service has stopped sending clients to it")
	}
	if !strings.Contains(strings.Join(node.Args, " "), "--bind $(POD_IP) ") {
		t.Errorf("a pod must listen at the address that is probed, of either family: %q", node.Args)
	}
	if most := objects["PodDisruptionBudget/redoubt"].Spec.MaxUnavailable; most != 1 {
		t.Errorf("%d pods may be disrupted at once, want 1", most)
	}
}

// kubelet runs the pods of a StatefulSet, pod i on machine i.
type kubelet struct {
	*lab
	image  *image
	set    object
	pods   []*system
	claims map[string]string // directories, by the names of claims
	next   byte              // the end of the next address to give out
}

// container returns what a template says of the pod with the given name, on machine i.
func (k *kubelet) container(template podTemplate, name string, i int) container {
	ip, _, _ := net.SplitHostPort(k.at(i, 0))
	spec := template.Spec.Containers[0]
	c := container{args: slices.Clone(spec.Args), readOnly: spec.Security.ReadOnly,
		volumes: map[string]string{}}
	known := map[string]string{
		"metadata.name": name, "metadata.namespace": namespace, "status.podIP": ip,
		"redoubtpassword": oddPassword,
	}
	for _, e := range spec.Env {
		value, ok := known[e.From.Field.Path+e.From.Secret.Name+e.From.Secret.Key]
		if !ok {
			k.t.Fatalf("%s has no value", e.Name)
		}
		c.env = append(c.env, e.Name+"="+value)
		for i := range c.args {
			c.args[i] = strings.ReplaceAll(c.args[i], "$("+e.Name+")", value)
		}
	}
	sources := map[string]string{}
	for _, emptyDir := range template.Spec.Volumes {
		sources[emptyDir.Name] = k.newTmp()
	}
	for _, claim := range k.set.Spec.Claims {
		sources[claim.Metadata.Name] = k.claim(claim.Metadata.Name + "-" + name)
	}
	for _, mount := range spec.Mounts {
		if c.volumes[mount.Path] = sources[mount.Name]; sources[mount.Name] == "" {
			k.t.Fatalf("there is no volume %s", mount.Name)
		}
	}
	return c
}

// claim returns a lasting volume. It belongs to root, and the pod's fsGroup may write to it.
func (k *kubelet) claim(name string) string {
	if k.claims[name] == "" {
		dir := k.newDir()
		must(k.t, os.Chown(dir, 0, k.set.Spec.Template.Spec.Security.FSGroup))
		must(k.t, os.Chmod(dir, 0o775|os.ModeSetgid))
		k.claims[name] = dir
	}
	return k.claims[name]
}

func (k *kubelet) podName(i int) string { return fmt.Sprint(k.set.Metadata.Name, "-", i) }

// schedule starts pods under new addresses, and waits for their startup probes. Their names lead to
// the old addresses until then, since DNS lags.
func (k *kubelet) schedule(pods ...int) {
	for _, i := range pods {
		k.next++
		must(k.t, k.Move(i, k.next))
		k.pods[i] = k.run(i, k.image, k.container(k.set.Spec.Template, k.podName(i), i))
	}
	for _, i := range pods {
		eventually(k.t, func() error { return k.probe(i, k.node().Startup) })
	}
	var names [][]string
	for i := range k.pods {
		// The shorter names are found by the search path.
		name := k.podName(i) + "." + k.set.Spec.ServiceName
		names = append(names, []string{name + "." + namespace + ".svc.cluster.local",
			name + "." + namespace + ".svc", name + "." + namespace, name})
	}
	k.publish(names)
}

func (k *kubelet) node() podContainer { return k.set.Spec.Template.Spec.Containers[0] }

func (k *kubelet) probe(i int, p probe) error {
	_, err := get(k.at(i, k.node().port(p.Get.Port)), p.Get.Path, "")
	return err
}

// awaitReady waits for the readiness of pods, none of which may fail its liveness probe meanwhile.
func (k *kubelet) awaitReady(pods ...int) {
	k.t.Helper()
	for _, i := range pods {
		eventually(k.t, func() error {
			must(k.t, k.probe(i, k.node().Liveness))
			return k.probe(i, k.node().Readiness)
		})
	}
}

// TestKubernetes does what Kubernetes would: it applies the manifests, updates one pod after the
// other, and brings all pods back at once under new addresses.
func TestKubernetes(t *testing.T) { inLab(t, 4, playKubernetes) }

func playKubernetes(t *testing.T, l *lab) {
	objects := readManifests(t)
	k := &kubelet{lab: l, image: l.build(checkout, checkout+"/deploy/docker/Dockerfile"),
		set: objects["StatefulSet/redoubt"], claims: map[string]string{}, next: 10}
	k.pods = make([]*system, k.set.Spec.Replicas)
	all, jobMachine := []int{0, 1, 2}, 3
	job := k.container(objects["Job/redoubt-create"].Spec.Template, "redoubt-create-x", jobMachine)
	status := job
	status.args = []string{"redoubt-cluster", "status", "--addr", "redoubt-0.redoubt-nodes:7000"}
	// service returns where the Service redoubt:6379 leads if it picks pod i.
	service := func(i int) string {
		port := objects["Service/redoubt"].Spec.Ports[0]
		if port.Port != 6379 {
			t.Fatalf("the first port of the Service is %d", port.Port)
		}
		return l.at(i, k.node().port(port.TargetPort))
	}

	l.publish(nil)
	k.schedule(all...)
	for _, i := range all {
		if k.probe(i, k.node().Readiness) == nil {
			t.Errorf("pod %d gets clients before there is a cluster", i)
		}
	}
	l.runUntil(0, jobMachine, k.image, job)
	k.awaitReady(all...)
	for _, p := range k.node().Ports {
		l.checkExposed(0, k.image, p.Port)
	}
	writeKeys(t, service(0), oddPassword)

	// The update of docs/install.md. The other pods go on serving.
	for _, i := range slices.Backward(all) {
		if status := k.pods[i].stop(syscall.SIGTERM); status != 0 {
			t.Errorf("pod %d ends with %d", i, status)
		}
		checkKeys(t, service((i+1)%len(all)), oddPassword)
		k.schedule(i)
		k.awaitReady(i)
		wait := job
		wait.args = []string{"redoubt-cluster", "wait", "--addr", "127.0.0.1:7000"}
		l.runUntil(0, i, k.image, wait)
	}

	// A pod without a majority is not restarted.
	k.pods[1].stop(syscall.SIGKILL)
	k.pods[2].stop(syscall.SIGKILL)
	l.runUntil(2, jobMachine, k.image, status)
	must(t, k.probe(0, k.node().Liveness))

	k.pods[0].stop(syscall.SIGKILL)
	k.schedule(all...)
	k.awaitReady(all...)
	l.runUntil(0, jobMachine, k.image, job) // as after one more "kubectl apply"
	l.runUntil(0, jobMachine, k.image, status)
	checkKeys(t, service(1), oddPassword)
}
