tarn_is_node: "{{ 'tarn_nodes' in group_names }}"
tarn_is_host: "{{ 'tarn_hosts' in group_names }}"
tarn_founds: "{{ inventory_hostname == tarn_operator }}"
tarn_pool_list: "{{ tarn_pools.replace(',', ' ').split() if tarn_pools is string else tarn_pools }}"
tarn_copy: /var/cache/tarn.deb
tarn_retries: "{{ [tarn_patience | int // 5, 1] | max }}"

tarn_storage_flags: ["--pool={{ tarn_pool_list | join(',') }}", "--domain={{ tarn_domain }}"]
tarn_setup: >-
  {{ ['tarn', 'setup', '--name=' ~ tarn_name]
     + (['--new-cluster', '--cluster=' ~ tarn_cluster] if tarn_founds else ['--join', '-'])
     + (tarn_storage_flags + ['--zone=' ~ tarn_zone] if tarn_is_host else ['--witness'])
     + (['--address=' ~ tarn_address] if tarn_address else [])
     + ([] if tarn_gossip | bool else ['--no-gossip'])
     + (['--lease-renew=' ~ tarn_lease_renew] if tarn_lease_renew and tarn_founds else [])
     + (['--nfs=' ~ tarn_nfs] if tarn_nfs and tarn_is_host else []) }}

# Prints the daemons that a finished `tarn setup` has configured.
tarn_list_daemons: >-
  for d in controlplane agent; do
  if [ -e /etc/tarn/$d.toml ] && [ ! -e /etc/tarn/setup-begun ]; then echo $d; fi;
  done
