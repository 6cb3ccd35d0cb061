import java.util.*;
import org.apache.kafka.coordinator.group.api.streams.assignor.*;
import org.apache.kafka.coordinator.group.streams.assignor.*;

/**
 * Runs Kafka's StickyTaskAssignor over the fleets of crates/coordinator/src/group/streams/tests/fleets.rs, which
 * describes them. Argument: the number of fleets. Prints that file's table of active tasks that start without state.
 */
public class StickyFleets implements TopologyDescriber {
    record Task(String subtopology, int partition) {}
    record Member(int instance, Set<Task> active, Set<Task> standby, Set<Task> onDisk) {}

    final int standbys;
    final List<Integer> threads = new ArrayList<>();
    final Map<String, Integer> partitions = new TreeMap<>();
    final Set<String> stateful = new HashSet<>();
    final Map<String, Member> members = new TreeMap<>();
    final Map<Integer, Set<Task>> disks = new HashMap<>();
    long random;

    public static void main(String[] arguments) {
        long[][] totals = new long[3][6];
        for (int seed = 0; seed < Integer.parseInt(arguments[0]); seed++) {
            StickyFleets fleet = new StickyFleets(seed);
            fleet.run(totals[fleet.standbys]);
        }
        System.out.println(Arrays.deepToString(totals));
    }

    StickyFleets(int seed) {
        random = seed;
        standbys = seed % 3;
        int instances = 3 + draw(10), usual = 1 + draw(4);
        boolean mixed = draw(3) == 0;
        for (int i = 0; i <= instances; i++) threads.add(mixed ? 1 + draw(4) : usual);
        for (int i = 0, count = 1 + draw(4); i < count; i++) {
            partitions.put("" + i, 4 + draw(29));
            if (i == 0 || draw(4) > 0) stateful.add("" + i);
        }
    }

    int draw(int end) {
        random = random * 6364136223846793005L + 1442695040888963407L;
        return (int) ((random >>> 33) % end);
    }

    void run(long[] totals) {
        int instances = threads.size() - 1;
        for (int i = 0; i < instances; i++) start(i);
        assign();
        int first = draw(instances), second = (first + 1 + draw(instances - 1)) % instances, third = draw(instances);
        int[] steps = {first, second, first, second, instances, third};
        for (int step = 0; step < steps.length; step++) {
            int instance = steps[step];
            if (members.values().stream().anyMatch(it -> it.instance == instance)) stop(instance);
            else start(instance);
            totals[step] += assign();
        }
    }

    void start(int instance) {
        for (int thread = 0; thread < threads.get(instance); thread++) {
            Set<Task> onDisk = thread == 0 ? disks.getOrDefault(instance, Set.of()) : Set.of();
            members.put("%09d-%02d-%d".formatted(draw(1_000_000_000), instance, thread), new Member(instance, Set.of(), Set.of(), onDisk));
        }
    }

    void stop(int instance) {
        disks.put(instance, state(instance));
        members.values().removeIf(it -> it.instance == instance);
    }

    Set<Task> state(int instance) {
        Set<Task> tasks = new HashSet<>();
        for (Member member : members.values()) {
            if (member.instance == instance) List.of(member.active, member.standby, member.onDisk).forEach(tasks::addAll);
        }
        tasks.removeIf(task -> !isStateful(task.subtopology));
        return tasks;
    }

    long assign() {
        Map<String, MemberMetadataAndStateImpl> specs = new TreeMap<>();
        Map<Integer, Set<Task>> states = new HashMap<>();
        members.forEach((id, member) -> {
            states.computeIfAbsent(member.instance, this::state);
            Map<String, Map<Integer, Long>> offsets = new HashMap<>();
            member.onDisk.forEach(task -> offsets.computeIfAbsent(task.subtopology, it -> new HashMap<>()).put(task.partition, 100L));
            specs.put(id, new MemberMetadataAndStateImpl(Optional.empty(), Optional.empty(), "process-" + member.instance, Map.of(),
                bySubtopology(member.active), bySubtopology(member.standby), Map.of(), offsets, Map.of()));
        });
        var group = new GroupSpecImpl(specs, new AssignmentConfigsImpl(standbys, List.of()));
        var targets = new StickyTaskAssignor().assign(group, this).members();
        long cold = 0;
        for (var entry : members.entrySet()) {
            Member before = entry.getValue();
            MemberAssignment target = targets.get(entry.getKey());
            Member after = new Member(before.instance, tasks(target.activeTasks()), tasks(target.standbyTasks()), Set.of());
            Set<Task> state = states.get(before.instance);
            cold += after.active.stream().filter(task -> isStateful(task.subtopology) && !state.contains(task)).count();
            entry.setValue(after);
        }
        return cold;
    }

    static Map<String, Set<Integer>> bySubtopology(Set<Task> tasks) {
        Map<String, Set<Integer>> grouped = new HashMap<>();
        tasks.forEach(task -> grouped.computeIfAbsent(task.subtopology, it -> new HashSet<>()).add(task.partition));
        return grouped;
    }

    static Set<Task> tasks(Map<String, Set<Integer>> grouped) {
        Set<Task> tasks = new HashSet<>();
        grouped.forEach((subtopology, numbers) -> numbers.forEach(partition -> tasks.add(new Task(subtopology, partition))));
        return tasks;
    }

    public List<String> subtopologies() { return List.copyOf(partitions.keySet()); }
    public int maxNumInputPartitions(String subtopology) { return partitions.get(subtopology); }
    public boolean isStateful(String subtopology) { return stateful.contains(subtopology); }
}
