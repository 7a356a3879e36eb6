all:
  vars:
    ansible_user: root # any other user needs sudo
    tarn_pools: [tank]

# The control plane: up to three machines. They get the key of the certificate authority.
tarn_nodes:
  hosts:
    s1:
    s2:
    s3:

# The storage hosts. A machine may be in both groups.
tarn_hosts:
  hosts:
    s2: {tarn_zone: east}
    s3: {tarn_zone: west}
    s4: {tarn_zone: north, tarn_domain: archive, tarn_pools: [vault]}
