    opts=""
            weft,actor)
            weft,add)
            weft,artifacts)
            weft,blob)
            weft,build)
            weft,call)
            weft,compile)
            weft,compile-child)
            weft,completions)
            weft,console)
            weft,controller)
            weft,cordon)
            weft,delete)
            weft,deploy)
            weft,dev)
            weft,doctor)
            weft,drain)
            weft,events)
            weft,fault)
            weft,get)
            weft,help)
            weft,history)
            weft,host)
            weft,https)
            weft,import)
            weft,inspect)
            weft,jobs)
            weft,kv)
            weft,lattice)
            weft,link)
            weft,logs)
            weft,man-pages)
            weft,messages)
            weft,new)
            weft,plan)
            weft,policy)
            weft,preinitialize)
            weft,profile)
            weft,provider)
            weft,push)
            weft,quota)
            weft,replay)
            weft,resolve-world)
            weft,rollback)
            weft,rollout)
            weft,run)
            weft,schedule)
            weft,schema)
            weft,secret)
            weft,spy)
            weft,sql)
            weft,supervise)
            weft,test)
            weft,token)
            weft,top)
            weft,trace)
            weft,uncordon)
            weft,up)
            weft,validate)
            weft,verbose)
            weft,wit)
            weft__subcmd__actor,help)
            weft__subcmd__actor,place)
            weft__subcmd__actor,unplace)
            weft__subcmd__actor__subcmd__help,help)
            weft__subcmd__actor__subcmd__help,place)
            weft__subcmd__actor__subcmd__help,unplace)
            weft__subcmd__artifacts,gc)
            weft__subcmd__artifacts,help)
            weft__subcmd__artifacts__subcmd__help,gc)
            weft__subcmd__artifacts__subcmd__help,help)
            weft__subcmd__blob,get)
            weft__subcmd__blob,help)
            weft__subcmd__blob,ls)
            weft__subcmd__blob,put)
            weft__subcmd__blob__subcmd__help,get)
            weft__subcmd__blob__subcmd__help,help)
            weft__subcmd__blob__subcmd__help,ls)
            weft__subcmd__blob__subcmd__help,put)
            weft__subcmd__controller,export)
            weft__subcmd__controller,help)
            weft__subcmd__controller,import)
            weft__subcmd__controller,recover)
            weft__subcmd__controller,remove)
            weft__subcmd__controller,replace)
            weft__subcmd__controller,reset)
            weft__subcmd__controller,restore)
            weft__subcmd__controller,transfer)
            weft__subcmd__controller__subcmd__help,export)
            weft__subcmd__controller__subcmd__help,help)
            weft__subcmd__controller__subcmd__help,import)
            weft__subcmd__controller__subcmd__help,recover)
            weft__subcmd__controller__subcmd__help,remove)
            weft__subcmd__controller__subcmd__help,replace)
            weft__subcmd__controller__subcmd__help,reset)
            weft__subcmd__controller__subcmd__help,restore)
            weft__subcmd__controller__subcmd__help,transfer)
            weft__subcmd__delete,app)
            weft__subcmd__delete,help)
            weft__subcmd__delete,host)
            weft__subcmd__delete,store)
            weft__subcmd__delete__subcmd__help,app)
            weft__subcmd__delete__subcmd__help,help)
            weft__subcmd__delete__subcmd__help,host)
            weft__subcmd__delete__subcmd__help,store)
            weft__subcmd__help,actor)
            weft__subcmd__help,add)
            weft__subcmd__help,artifacts)
            weft__subcmd__help,blob)
            weft__subcmd__help,build)
            weft__subcmd__help,call)
            weft__subcmd__help,compile)
            weft__subcmd__help,compile-child)
            weft__subcmd__help,completions)
            weft__subcmd__help,console)
            weft__subcmd__help,controller)
            weft__subcmd__help,cordon)
            weft__subcmd__help,delete)
            weft__subcmd__help,deploy)
            weft__subcmd__help,dev)
            weft__subcmd__help,doctor)
            weft__subcmd__help,drain)
            weft__subcmd__help,events)
            weft__subcmd__help,fault)
            weft__subcmd__help,get)
            weft__subcmd__help,help)
            weft__subcmd__help,history)
            weft__subcmd__help,host)
            weft__subcmd__help,https)
            weft__subcmd__help,import)
            weft__subcmd__help,inspect)
            weft__subcmd__help,jobs)
            weft__subcmd__help,kv)
            weft__subcmd__help,lattice)
            weft__subcmd__help,link)
            weft__subcmd__help,logs)
            weft__subcmd__help,man-pages)
            weft__subcmd__help,messages)
            weft__subcmd__help,new)
            weft__subcmd__help,plan)
            weft__subcmd__help,policy)
            weft__subcmd__help,preinitialize)
            weft__subcmd__help,profile)
            weft__subcmd__help,provider)
            weft__subcmd__help,push)
            weft__subcmd__help,quota)
            weft__subcmd__help,replay)
            weft__subcmd__help,resolve-world)
            weft__subcmd__help,rollback)
            weft__subcmd__help,rollout)
            weft__subcmd__help,run)
            weft__subcmd__help,schedule)
            weft__subcmd__help,schema)
            weft__subcmd__help,secret)
            weft__subcmd__help,spy)
            weft__subcmd__help,sql)
            weft__subcmd__help,supervise)
            weft__subcmd__help,test)
            weft__subcmd__help,token)
            weft__subcmd__help,top)
            weft__subcmd__help,trace)
            weft__subcmd__help,uncordon)
            weft__subcmd__help,up)
            weft__subcmd__help,validate)
            weft__subcmd__help,verbose)
            weft__subcmd__help,wit)
            weft__subcmd__help__subcmd__actor,place)
            weft__subcmd__help__subcmd__actor,unplace)
            weft__subcmd__help__subcmd__artifacts,gc)
            weft__subcmd__help__subcmd__blob,get)
            weft__subcmd__help__subcmd__blob,ls)
            weft__subcmd__help__subcmd__blob,put)
            weft__subcmd__help__subcmd__controller,export)
            weft__subcmd__help__subcmd__controller,import)
            weft__subcmd__help__subcmd__controller,recover)
            weft__subcmd__help__subcmd__controller,remove)
            weft__subcmd__help__subcmd__controller,replace)
            weft__subcmd__help__subcmd__controller,reset)
            weft__subcmd__help__subcmd__controller,restore)
            weft__subcmd__help__subcmd__controller,transfer)
            weft__subcmd__help__subcmd__delete,app)
            weft__subcmd__help__subcmd__delete,host)
            weft__subcmd__help__subcmd__delete,store)
            weft__subcmd__help__subcmd__https,disable)
            weft__subcmd__help__subcmd__https,enable)
            weft__subcmd__help__subcmd__jobs,cancel)
            weft__subcmd__help__subcmd__jobs,retry)
            weft__subcmd__help__subcmd__kv,delete)
            weft__subcmd__help__subcmd__kv,get)
            weft__subcmd__help__subcmd__kv,list)
            weft__subcmd__help__subcmd__kv,set)
            weft__subcmd__help__subcmd__lattice,add)
            weft__subcmd__help__subcmd__lattice,backup)
            weft__subcmd__help__subcmd__lattice,check)
            weft__subcmd__help__subcmd__lattice,evict)
            weft__subcmd__help__subcmd__lattice,export)
            weft__subcmd__help__subcmd__lattice,init)
            weft__subcmd__help__subcmd__lattice,invite)
            weft__subcmd__help__subcmd__lattice,jetstream)
            weft__subcmd__help__subcmd__lattice,join)
            weft__subcmd__help__subcmd__lattice,recover)
            weft__subcmd__help__subcmd__lattice,remove)
            weft__subcmd__help__subcmd__lattice,renew)
            weft__subcmd__help__subcmd__lattice,revoke)
            weft__subcmd__help__subcmd__lattice,start)
            weft__subcmd__help__subcmd__lattice,upgrade)
            weft__subcmd__help__subcmd__link,delete)
            weft__subcmd__help__subcmd__link,put)
            weft__subcmd__help__subcmd__messages,retry)
            weft__subcmd__help__subcmd__policy,allow)
            weft__subcmd__help__subcmd__policy,delete)
            weft__subcmd__help__subcmd__policy,limit)
            weft__subcmd__help__subcmd__policy,revoke)
            weft__subcmd__help__subcmd__provider,backup)
            weft__subcmd__help__subcmd__provider,backups)
            weft__subcmd__help__subcmd__provider,cancel)
            weft__subcmd__help__subcmd__provider,move)
            weft__subcmd__help__subcmd__provider,restore)
            weft__subcmd__help__subcmd__quota,delete)
            weft__subcmd__help__subcmd__quota,put)
            weft__subcmd__help__subcmd__rollout,abort)
            weft__subcmd__help__subcmd__rollout,pause)
            weft__subcmd__help__subcmd__rollout,promote)
            weft__subcmd__help__subcmd__rollout,resume)
            weft__subcmd__help__subcmd__rollout,status)
            weft__subcmd__help__subcmd__schedule,run)
            weft__subcmd__help__subcmd__secret,delete)
            weft__subcmd__help__subcmd__secret,key)
            weft__subcmd__help__subcmd__secret,list)
            weft__subcmd__help__subcmd__secret,put)
            weft__subcmd__help__subcmd__secret,reseal)
            weft__subcmd__help__subcmd__secret__subcmd__key,new)
            weft__subcmd__help__subcmd__secret__subcmd__key,show)
            weft__subcmd__help__subcmd__token,create)
            weft__subcmd__help__subcmd__token,list)
            weft__subcmd__help__subcmd__token,revoke)
            weft__subcmd__help__subcmd__wit,add)
            weft__subcmd__help__subcmd__wit,list)
            weft__subcmd__https,disable)
            weft__subcmd__https,enable)
            weft__subcmd__https,help)
            weft__subcmd__https__subcmd__help,disable)
            weft__subcmd__https__subcmd__help,enable)
            weft__subcmd__https__subcmd__help,help)
            weft__subcmd__jobs,cancel)
            weft__subcmd__jobs,help)
            weft__subcmd__jobs,retry)
            weft__subcmd__jobs__subcmd__help,cancel)
            weft__subcmd__jobs__subcmd__help,help)
            weft__subcmd__jobs__subcmd__help,retry)
            weft__subcmd__kv,delete)
            weft__subcmd__kv,get)
            weft__subcmd__kv,help)
            weft__subcmd__kv,list)
            weft__subcmd__kv,set)
            weft__subcmd__kv__subcmd__help,delete)
            weft__subcmd__kv__subcmd__help,get)
            weft__subcmd__kv__subcmd__help,help)
            weft__subcmd__kv__subcmd__help,list)
            weft__subcmd__kv__subcmd__help,set)
            weft__subcmd__lattice,add)
            weft__subcmd__lattice,backup)
            weft__subcmd__lattice,check)
            weft__subcmd__lattice,evict)
            weft__subcmd__lattice,export)
            weft__subcmd__lattice,help)
            weft__subcmd__lattice,init)
            weft__subcmd__lattice,invite)
            weft__subcmd__lattice,jetstream)
            weft__subcmd__lattice,join)
            weft__subcmd__lattice,recover)
            weft__subcmd__lattice,remove)
            weft__subcmd__lattice,renew)
            weft__subcmd__lattice,revoke)
            weft__subcmd__lattice,start)
            weft__subcmd__lattice,upgrade)
            weft__subcmd__lattice__subcmd__help,add)
            weft__subcmd__lattice__subcmd__help,backup)
            weft__subcmd__lattice__subcmd__help,check)
            weft__subcmd__lattice__subcmd__help,evict)
            weft__subcmd__lattice__subcmd__help,export)
            weft__subcmd__lattice__subcmd__help,help)
            weft__subcmd__lattice__subcmd__help,init)
            weft__subcmd__lattice__subcmd__help,invite)
            weft__subcmd__lattice__subcmd__help,jetstream)
            weft__subcmd__lattice__subcmd__help,join)
            weft__subcmd__lattice__subcmd__help,recover)
            weft__subcmd__lattice__subcmd__help,remove)
            weft__subcmd__lattice__subcmd__help,renew)
            weft__subcmd__lattice__subcmd__help,revoke)
            weft__subcmd__lattice__subcmd__help,start)
            weft__subcmd__lattice__subcmd__help,upgrade)
            weft__subcmd__link,delete)
            weft__subcmd__link,help)
            weft__subcmd__link,put)
            weft__subcmd__link__subcmd__help,delete)
            weft__subcmd__link__subcmd__help,help)
            weft__subcmd__link__subcmd__help,put)
            weft__subcmd__messages,help)
            weft__subcmd__messages,retry)
            weft__subcmd__messages__subcmd__help,help)
            weft__subcmd__messages__subcmd__help,retry)
            weft__subcmd__policy,allow)
            weft__subcmd__policy,delete)
            weft__subcmd__policy,help)
            weft__subcmd__policy,limit)
            weft__subcmd__policy,revoke)
            weft__subcmd__policy__subcmd__help,allow)
            weft__subcmd__policy__subcmd__help,delete)
            weft__subcmd__policy__subcmd__help,help)
            weft__subcmd__policy__subcmd__help,limit)
            weft__subcmd__policy__subcmd__help,revoke)
            weft__subcmd__provider,backup)
            weft__subcmd__provider,backups)
            weft__subcmd__provider,cancel)
            weft__subcmd__provider,help)
            weft__subcmd__provider,move)
            weft__subcmd__provider,restore)
            weft__subcmd__provider__subcmd__help,backup)
            weft__subcmd__provider__subcmd__help,backups)
            weft__subcmd__provider__subcmd__help,cancel)
            weft__subcmd__provider__subcmd__help,help)
            weft__subcmd__provider__subcmd__help,move)
            weft__subcmd__provider__subcmd__help,restore)
            weft__subcmd__quota,delete)
            weft__subcmd__quota,help)
            weft__subcmd__quota,put)
            weft__subcmd__quota__subcmd__help,delete)
            weft__subcmd__quota__subcmd__help,help)
            weft__subcmd__quota__subcmd__help,put)
            weft__subcmd__rollout,abort)
            weft__subcmd__rollout,help)
            weft__subcmd__rollout,pause)
            weft__subcmd__rollout,promote)
            weft__subcmd__rollout,resume)
            weft__subcmd__rollout,status)
            weft__subcmd__rollout__subcmd__help,abort)
            weft__subcmd__rollout__subcmd__help,help)
            weft__subcmd__rollout__subcmd__help,pause)
            weft__subcmd__rollout__subcmd__help,promote)
            weft__subcmd__rollout__subcmd__help,resume)
            weft__subcmd__rollout__subcmd__help,status)
            weft__subcmd__schedule,help)
            weft__subcmd__schedule,run)
            weft__subcmd__schedule__subcmd__help,help)
            weft__subcmd__schedule__subcmd__help,run)
            weft__subcmd__secret,delete)
            weft__subcmd__secret,help)
            weft__subcmd__secret,key)
            weft__subcmd__secret,list)
            weft__subcmd__secret,put)
            weft__subcmd__secret,reseal)
            weft__subcmd__secret__subcmd__help,delete)
            weft__subcmd__secret__subcmd__help,help)
            weft__subcmd__secret__subcmd__help,key)
            weft__subcmd__secret__subcmd__help,list)
            weft__subcmd__secret__subcmd__help,put)
            weft__subcmd__secret__subcmd__help,reseal)
            weft__subcmd__secret__subcmd__help__subcmd__key,new)
            weft__subcmd__secret__subcmd__help__subcmd__key,show)
            weft__subcmd__secret__subcmd__key,help)
            weft__subcmd__secret__subcmd__key,new)
            weft__subcmd__secret__subcmd__key,show)
            weft__subcmd__secret__subcmd__key__subcmd__help,help)
            weft__subcmd__secret__subcmd__key__subcmd__help,new)
            weft__subcmd__secret__subcmd__key__subcmd__help,show)
            weft__subcmd__token,create)
            weft__subcmd__token,help)
            weft__subcmd__token,list)
            weft__subcmd__token,revoke)
            weft__subcmd__token__subcmd__help,create)
            weft__subcmd__token__subcmd__help,help)
            weft__subcmd__token__subcmd__help,list)
            weft__subcmd__token__subcmd__help,revoke)
            weft__subcmd__wit,add)
            weft__subcmd__wit,help)
            weft__subcmd__wit,list)
            weft__subcmd__wit__subcmd__help,add)
            weft__subcmd__wit__subcmd__help,help)
            weft__subcmd__wit__subcmd__help,list)
        weft)
            opts="-h -V --output --help --version new add wit build compile dev test import up run host inspect deploy plan history rollback rollout events schedule get call actor drain cordon uncordon token controller link secret provider https quota jobs fault policy lattice delete push artifacts replay validate schema logs verbose top console trace spy profile kv sql blob messages doctor completions man-pages supervise preinitialize resolve-world compile-child help"
        weft__subcmd__actor)
            opts="-h --output --help place unplace help"
        weft__subcmd__actor__subcmd__help)
            opts="place unplace help"
        weft__subcmd__actor__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__actor__subcmd__help__subcmd__place)
            opts=""
        weft__subcmd__actor__subcmd__help__subcmd__unplace)
            opts=""
        weft__subcmd__actor__subcmd__place)
            opts="-h --host --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__actor__subcmd__unplace)
            opts="-h --host --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__add)
            opts="-f -h --called-by --lang --provider --file --output --help"
        weft__subcmd__artifacts)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help gc help"
        weft__subcmd__artifacts__subcmd__gc)
            opts="-h --dry-run --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__artifacts__subcmd__help)
            opts="gc help"
        weft__subcmd__artifacts__subcmd__help__subcmd__gc)
            opts=""
        weft__subcmd__artifacts__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__blob)
            opts="-h --output --help ls put get help"
        weft__subcmd__blob__subcmd__get)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --bucket --container --r2 --output --help"
        weft__subcmd__blob__subcmd__help)
            opts="ls put get help"
        weft__subcmd__blob__subcmd__help__subcmd__get)
            opts=""
        weft__subcmd__blob__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__blob__subcmd__help__subcmd__ls)
            opts=""
        weft__subcmd__blob__subcmd__help__subcmd__put)
            opts=""
        weft__subcmd__blob__subcmd__ls)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --container --bucket --limit --output --help"
        weft__subcmd__blob__subcmd__put)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --bucket --container --r2 --output --help"
        weft__subcmd__build)
            opts="-f -h --force --file --overlay --set --output --help"
        weft__subcmd__call)
            opts="-h --timeout --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__compile)
            opts="-f -h --lang --module --provider --file --output --help"
        weft__subcmd__compile__subcmd__child)
            opts="-h --profile --output-file --incremental --output --help"
        weft__subcmd__completions)
            opts="-h --output --help bash elvish fish powershell zsh"
        weft__subcmd__console)
            opts="-h --listen --allow-host --no-open --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__controller)
            opts="-h --output --help export import replace recover remove transfer restore reset help"
        weft__subcmd__controller__subcmd__export)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__controller__subcmd__help)
            opts="export import replace recover remove transfer restore reset help"
        weft__subcmd__controller__subcmd__help__subcmd__export)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__import)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__recover)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__remove)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__replace)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__reset)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__restore)
            opts=""
        weft__subcmd__controller__subcmd__help__subcmd__transfer)
            opts=""
        weft__subcmd__controller__subcmd__import)
            opts="-h --replace --paused --recovery-key --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__controller__subcmd__recover)
            opts="-h --data --from --output --help"
        weft__subcmd__controller__subcmd__remove)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__controller__subcmd__replace)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__controller__subcmd__reset)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__controller__subcmd__restore)
            opts="-h --from --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__controller__subcmd__transfer)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__cordon)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__delete)
            opts="-h --output --help app host store help"
        weft__subcmd__delete__subcmd__app)
            opts="-h --break-callers --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__delete__subcmd__help)
            opts="app host store help"
        weft__subcmd__delete__subcmd__help__subcmd__app)
            opts=""
        weft__subcmd__delete__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__delete__subcmd__help__subcmd__host)
            opts=""
        weft__subcmd__delete__subcmd__help__subcmd__store)
            opts=""
        weft__subcmd__delete__subcmd__host)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__delete__subcmd__store)
            opts="-h --yes --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__deploy)
            opts="-h --dry-run --expect --immediate --paused --detach --break-callers --copy --no-copy --replace --force --leave-behind --skipped-migrations --overlay --set --registry-user --plain-http --registry-ca --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__dev)
            opts="-f -h --http --open --fresh --fake --file --overlay --set --output --help"
        weft__subcmd__doctor)
            opts="-h --profile --exit-code --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__drain)
            opts="-h --move-data --keep-data --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__events)
            opts="-f -h --follow --tail --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__fault)
            opts="-h --fail --as --delay --header --for --stop --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__get)
            opts="-h --manifest --revision --target --actor --control --failed --over --dead --state --payloads --limit --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help apps actors providers stores links routes subscriptions watches certificates hosts members controllers secrets quotas policies artifacts conditions rollouts schedules capacity tokens traces recordings messages jobs faults"
        weft__subcmd__help)
            opts="new add wit build compile dev test import up run host inspect deploy plan history rollback rollout events schedule get call actor drain cordon uncordon token controller link secret provider https quota jobs fault policy lattice delete push artifacts replay validate schema logs verbose top console trace spy profile kv sql blob messages doctor completions man-pages supervise preinitialize resolve-world compile-child help"
        weft__subcmd__help__subcmd__actor)
            opts="place unplace"
        weft__subcmd__help__subcmd__actor__subcmd__place)
            opts=""
        weft__subcmd__help__subcmd__actor__subcmd__unplace)
            opts=""
        weft__subcmd__help__subcmd__add)
            opts=""
        weft__subcmd__help__subcmd__artifacts)
            opts="gc"
        weft__subcmd__help__subcmd__artifacts__subcmd__gc)
            opts=""
        weft__subcmd__help__subcmd__blob)
            opts="ls put get"
        weft__subcmd__help__subcmd__blob__subcmd__get)
            opts=""
        weft__subcmd__help__subcmd__blob__subcmd__ls)
            opts=""
        weft__subcmd__help__subcmd__blob__subcmd__put)
            opts=""
        weft__subcmd__help__subcmd__build)
            opts=""
        weft__subcmd__help__subcmd__call)
            opts=""
        weft__subcmd__help__subcmd__compile)
            opts=""
        weft__subcmd__help__subcmd__compile__subcmd__child)
            opts=""
        weft__subcmd__help__subcmd__completions)
            opts=""
        weft__subcmd__help__subcmd__console)
            opts=""
        weft__subcmd__help__subcmd__controller)
            opts="export import replace recover remove transfer restore reset"
        weft__subcmd__help__subcmd__controller__subcmd__export)
            opts=""
        weft__subcmd__help__subcmd__controller__subcmd__import)
            opts=""
        weft__subcmd__help__subcmd__controller__subcmd__recover)
            opts=""
        weft__subcmd__help__subcmd__controller__subcmd__remove)
            opts=""
        weft__subcmd__help__subcmd__controller__subcmd__replace)
            opts=""
        weft__subcmd__help__subcmd__controller__subcmd__reset)
            opts=""
        weft__subcmd__help__subcmd__controller__subcmd__restore)
            opts=""
        weft__subcmd__help__subcmd__controller__subcmd__transfer)
            opts=""
        weft__subcmd__help__subcmd__cordon)
            opts=""
        weft__subcmd__help__subcmd__delete)
            opts="app host store"
        weft__subcmd__help__subcmd__delete__subcmd__app)
            opts=""
        weft__subcmd__help__subcmd__delete__subcmd__host)
            opts=""
        weft__subcmd__help__subcmd__delete__subcmd__store)
            opts=""
        weft__subcmd__help__subcmd__deploy)
            opts=""
        weft__subcmd__help__subcmd__dev)
            opts=""
        weft__subcmd__help__subcmd__doctor)
            opts=""
        weft__subcmd__help__subcmd__drain)
            opts=""
        weft__subcmd__help__subcmd__events)
            opts=""
        weft__subcmd__help__subcmd__fault)
            opts=""
        weft__subcmd__help__subcmd__get)
            opts=""
        weft__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__help__subcmd__history)
            opts=""
        weft__subcmd__help__subcmd__host)
            opts=""
        weft__subcmd__help__subcmd__https)
            opts="enable disable"
        weft__subcmd__help__subcmd__https__subcmd__disable)
            opts=""
        weft__subcmd__help__subcmd__https__subcmd__enable)
            opts=""
        weft__subcmd__help__subcmd__import)
            opts=""
        weft__subcmd__help__subcmd__inspect)
            opts=""
        weft__subcmd__help__subcmd__jobs)
            opts="retry cancel"
        weft__subcmd__help__subcmd__jobs__subcmd__cancel)
            opts=""
        weft__subcmd__help__subcmd__jobs__subcmd__retry)
            opts=""
        weft__subcmd__help__subcmd__kv)
            opts="get set delete list"
        weft__subcmd__help__subcmd__kv__subcmd__delete)
            opts=""
        weft__subcmd__help__subcmd__kv__subcmd__get)
            opts=""
        weft__subcmd__help__subcmd__kv__subcmd__list)
            opts=""
        weft__subcmd__help__subcmd__kv__subcmd__set)
            opts=""
        weft__subcmd__help__subcmd__lattice)
            opts="start join invite evict backup recover export upgrade init add revoke remove check jetstream renew"
        weft__subcmd__help__subcmd__lattice__subcmd__add)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__backup)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__check)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__evict)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__export)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__init)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__invite)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__jetstream)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__join)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__recover)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__remove)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__renew)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__revoke)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__start)
            opts=""
        weft__subcmd__help__subcmd__lattice__subcmd__upgrade)
            opts=""
        weft__subcmd__help__subcmd__link)
            opts="put delete"
        weft__subcmd__help__subcmd__link__subcmd__delete)
            opts=""
        weft__subcmd__help__subcmd__link__subcmd__put)
            opts=""
        weft__subcmd__help__subcmd__logs)
            opts=""
        weft__subcmd__help__subcmd__man__subcmd__pages)
            opts=""
        weft__subcmd__help__subcmd__messages)
            opts="retry"
        weft__subcmd__help__subcmd__messages__subcmd__retry)
            opts=""
        weft__subcmd__help__subcmd__new)
            opts=""
        weft__subcmd__help__subcmd__plan)
            opts=""
        weft__subcmd__help__subcmd__policy)
            opts="allow revoke limit delete"
        weft__subcmd__help__subcmd__policy__subcmd__allow)
            opts=""
        weft__subcmd__help__subcmd__policy__subcmd__delete)
            opts=""
        weft__subcmd__help__subcmd__policy__subcmd__limit)
            opts=""
        weft__subcmd__help__subcmd__policy__subcmd__revoke)
            opts=""
        weft__subcmd__help__subcmd__preinitialize)
            opts=""
        weft__subcmd__help__subcmd__profile)
            opts=""
        weft__subcmd__help__subcmd__provider)
            opts="backup backups restore cancel move"
        weft__subcmd__help__subcmd__provider__subcmd__backup)
            opts=""
        weft__subcmd__help__subcmd__provider__subcmd__backups)
            opts=""
        weft__subcmd__help__subcmd__provider__subcmd__cancel)
            opts=""
        weft__subcmd__help__subcmd__provider__subcmd__move)
            opts=""
        weft__subcmd__help__subcmd__provider__subcmd__restore)
            opts=""
        weft__subcmd__help__subcmd__push)
            opts=""
        weft__subcmd__help__subcmd__quota)
            opts="put delete"
        weft__subcmd__help__subcmd__quota__subcmd__delete)
            opts=""
        weft__subcmd__help__subcmd__quota__subcmd__put)
            opts=""
        weft__subcmd__help__subcmd__replay)
            opts=""
        weft__subcmd__help__subcmd__resolve__subcmd__world)
            opts=""
        weft__subcmd__help__subcmd__rollback)
            opts=""
        weft__subcmd__help__subcmd__rollout)
            opts="status pause resume promote abort"
        weft__subcmd__help__subcmd__rollout__subcmd__abort)
            opts=""
        weft__subcmd__help__subcmd__rollout__subcmd__pause)
            opts=""
        weft__subcmd__help__subcmd__rollout__subcmd__promote)
            opts=""
        weft__subcmd__help__subcmd__rollout__subcmd__resume)
            opts=""
        weft__subcmd__help__subcmd__rollout__subcmd__status)
            opts=""
        weft__subcmd__help__subcmd__run)
            opts=""
        weft__subcmd__help__subcmd__schedule)
            opts="run"
        weft__subcmd__help__subcmd__schedule__subcmd__run)
            opts=""
        weft__subcmd__help__subcmd__schema)
            opts=""
        weft__subcmd__help__subcmd__secret)
            opts="put list delete key reseal"
        weft__subcmd__help__subcmd__secret__subcmd__delete)
            opts=""
        weft__subcmd__help__subcmd__secret__subcmd__key)
            opts="new show"
        weft__subcmd__help__subcmd__secret__subcmd__key__subcmd__new)
            opts=""
        weft__subcmd__help__subcmd__secret__subcmd__key__subcmd__show)
            opts=""
        weft__subcmd__help__subcmd__secret__subcmd__list)
            opts=""
        weft__subcmd__help__subcmd__secret__subcmd__put)
            opts=""
        weft__subcmd__help__subcmd__secret__subcmd__reseal)
            opts=""
        weft__subcmd__help__subcmd__spy)
            opts=""
        weft__subcmd__help__subcmd__sql)
            opts=""
        weft__subcmd__help__subcmd__supervise)
            opts=""
        weft__subcmd__help__subcmd__test)
            opts=""
        weft__subcmd__help__subcmd__token)
            opts="create list revoke"
        weft__subcmd__help__subcmd__token__subcmd__create)
            opts=""
        weft__subcmd__help__subcmd__token__subcmd__list)
            opts=""
        weft__subcmd__help__subcmd__token__subcmd__revoke)
            opts=""
        weft__subcmd__help__subcmd__top)
            opts=""
        weft__subcmd__help__subcmd__trace)
            opts=""
        weft__subcmd__help__subcmd__uncordon)
            opts=""
        weft__subcmd__help__subcmd__up)
            opts=""
        weft__subcmd__help__subcmd__validate)
            opts=""
        weft__subcmd__help__subcmd__verbose)
            opts=""
        weft__subcmd__help__subcmd__wit)
            opts="list add"
        weft__subcmd__help__subcmd__wit__subcmd__add)
            opts=""
        weft__subcmd__help__subcmd__wit__subcmd__list)
            opts=""
        weft__subcmd__history)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__host)
            opts="-h --config --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --nats-inbox --name --label --controller --bootstrap-expect --allow-commands --purpose --http --https --tls --redirect-http --trusted-proxy --proxy-guests --preview-from --capacity-target --monitor --admin --admin-tls --data --profile --instances --no-instance-restore --restore-changed --restore-growth --verify-restore --reuse-memory --unload-after --loaded-components --artifact-bytes --root-key --secret-files --head-timeout --idle-timeout --body-rate --body-pause --connections --shutdown-delay --drain-timeout --log-format --output --help"
        weft__subcmd__https)
            opts="-h --output --help enable disable help"
        weft__subcmd__https__subcmd__disable)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__https__subcmd__enable)
            opts="-h --directory --redirect-http --yes --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__https__subcmd__help)
            opts="enable disable help"
        weft__subcmd__https__subcmd__help__subcmd__disable)
            opts=""
        weft__subcmd__https__subcmd__help__subcmd__enable)
            opts=""
        weft__subcmd__https__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__import)
            opts="-h --output --help"
        weft__subcmd__inspect)
            opts="-h --wit --against --data --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --output --help"
        weft__subcmd__jobs)
            opts="-h --output --help retry cancel help"
        weft__subcmd__jobs__subcmd__cancel)
            opts="-h --dead --state --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__jobs__subcmd__help)
            opts="retry cancel help"
        weft__subcmd__jobs__subcmd__help__subcmd__cancel)
            opts=""
        weft__subcmd__jobs__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__jobs__subcmd__help__subcmd__retry)
            opts=""
        weft__subcmd__jobs__subcmd__retry)
            opts="-h --dead --state --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__kv)
            opts="-h --output --help get set delete list help"
        weft__subcmd__kv__subcmd__delete)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --bucket --output --help"
        weft__subcmd__kv__subcmd__get)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --bucket --output --help"
        weft__subcmd__kv__subcmd__help)
            opts="get set delete list help"
        weft__subcmd__kv__subcmd__help__subcmd__delete)
            opts=""
        weft__subcmd__kv__subcmd__help__subcmd__get)
            opts=""
        weft__subcmd__kv__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__kv__subcmd__help__subcmd__list)
            opts=""
        weft__subcmd__kv__subcmd__help__subcmd__set)
            opts=""
        weft__subcmd__kv__subcmd__list)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --container --bucket --limit --output --help"
        weft__subcmd__kv__subcmd__set)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --bucket --output --help"
        weft__subcmd__lattice)
            opts="-h --output --help start join invite evict backup recover export upgrade init add revoke remove check jetstream renew help"
        weft__subcmd__lattice__subcmd__add)
            opts="-h --region --controller --address --calls --output --help host pool operator team reader provider server"
        weft__subcmd__lattice__subcmd__backup)
            opts="-h --to --recovery-key --every --keep --off --data --output --help"
        weft__subcmd__lattice__subcmd__check)
            opts="-h --output --help"
        weft__subcmd__lattice__subcmd__evict)
            opts="-h --lost --discard-data --data --output --help"
        weft__subcmd__lattice__subcmd__export)
            opts="-h --data --output --help"
        weft__subcmd__lattice__subcmd__help)
            opts="start join invite evict backup recover export upgrade init add revoke remove check jetstream renew help"
        weft__subcmd__lattice__subcmd__help__subcmd__add)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__backup)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__check)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__evict)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__export)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__init)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__invite)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__jetstream)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__join)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__recover)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__remove)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__renew)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__revoke)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__start)
            opts=""
        weft__subcmd__lattice__subcmd__help__subcmd__upgrade)
            opts=""
        weft__subcmd__lattice__subcmd__init)
            opts="-h --name --server --host --jetstream --capacity --root-key --output --help"
        weft__subcmd__lattice__subcmd__invite)
            opts="-h --reusable --uses --expires --calls --data --output --help server host operator team reader provider"
        weft__subcmd__lattice__subcmd__jetstream)
            opts="-h --region --capacity --output --help"
        weft__subcmd__lattice__subcmd__join)
            opts="-h --address --name --region --foreground --data --http --https --monitor --label --output --help"
        weft__subcmd__lattice__subcmd__recover)
            opts="-h --lost --discard-data --yes --data --output --help"
        weft__subcmd__lattice__subcmd__remove)
            opts="-h --output --help server"
        weft__subcmd__lattice__subcmd__renew)
            opts="-h --output --help"
        weft__subcmd__lattice__subcmd__revoke)
            opts="-h --output --help host pool operator team reader provider server"
        weft__subcmd__lattice__subcmd__start)
            opts="-h --address --name --region --foreground --data --http --https --monitor --label --lattice --root-key --restore --recovery-key --yes --lifetime-s --output --help"
        weft__subcmd__lattice__subcmd__upgrade)
            opts="-h --output --help"
        weft__subcmd__link)
            opts="-h --output --help put delete help"
        weft__subcmd__link__subcmd__delete)
            opts="-h --link-name --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__link__subcmd__help)
            opts="put delete help"
        weft__subcmd__link__subcmd__help__subcmd__delete)
            opts=""
        weft__subcmd__link__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__link__subcmd__help__subcmd__put)
            opts=""
        weft__subcmd__link__subcmd__put)
            opts="-h --link-name --to --bucket --shared --allow --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__logs)
            opts="-f -h --follow --actor --provider --invocation --since --level --tail --host --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__man__subcmd__pages)
            opts="-h --output --help"
        weft__subcmd__messages)
            opts="-h --output --help retry help"
        weft__subcmd__messages__subcmd__help)
            opts="retry help"
        weft__subcmd__messages__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__messages__subcmd__help__subcmd__retry)
            opts=""
        weft__subcmd__messages__subcmd__retry)
            opts="-h --provider --all --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__new)
            opts="-h --lang --with --provider --output --help"
        weft__subcmd__plan)
            opts="-h --exit-code --rehearse --break-callers --no-copy --overlay --set --registry-user --plain-http --registry-ca --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__policy)
            opts="-h --output --help allow revoke limit delete help"
        weft__subcmd__policy__subcmd__allow)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help route secret path backend cloud-identity command destination signer"
        weft__subcmd__policy__subcmd__delete)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__policy__subcmd__help)
            opts="allow revoke limit delete help"
        weft__subcmd__policy__subcmd__help__subcmd__allow)
            opts=""
        weft__subcmd__policy__subcmd__help__subcmd__delete)
            opts=""
        weft__subcmd__policy__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__policy__subcmd__help__subcmd__limit)
            opts=""
        weft__subcmd__policy__subcmd__help__subcmd__revoke)
            opts=""
        weft__subcmd__policy__subcmd__limit)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help apps schedules slots memory disk"
        weft__subcmd__policy__subcmd__revoke)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help route secret path backend cloud-identity command destination signer"
        weft__subcmd__preinitialize)
            opts="-h --output --help"
        weft__subcmd__profile)
            opts="-h --seconds --to --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__provider)
            opts="-h --output --help backup backups restore cancel move help"
        weft__subcmd__provider__subcmd__backup)
            opts="-h --to --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__provider__subcmd__backups)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__provider__subcmd__cancel)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__provider__subcmd__help)
            opts="backup backups restore cancel move help"
        weft__subcmd__provider__subcmd__help__subcmd__backup)
            opts=""
        weft__subcmd__provider__subcmd__help__subcmd__backups)
            opts=""
        weft__subcmd__provider__subcmd__help__subcmd__cancel)
            opts=""
        weft__subcmd__provider__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__provider__subcmd__help__subcmd__move)
            opts=""
        weft__subcmd__provider__subcmd__help__subcmd__restore)
            opts=""
        weft__subcmd__provider__subcmd__move)
            opts="-h --to --no-copy --replace --force --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__provider__subcmd__restore)
            opts="-h --from --backup --to --force --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__push)
            opts="-h --to --registry-user --plain-http --registry-ca --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__quota)
            opts="-h --output --help put delete help"
        weft__subcmd__quota__subcmd__delete)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__quota__subcmd__help)
            opts="put delete help"
        weft__subcmd__quota__subcmd__help__subcmd__delete)
            opts=""
        weft__subcmd__quota__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__quota__subcmd__help__subcmd__put)
            opts=""
        weft__subcmd__quota__subcmd__put)
            opts="-h --messages-per-s --object-bytes-per-s --connections --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__replay)
            opts="-q -h --with --header --save --download --keep-credentials --root-key --profile --quiet --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__resolve__subcmd__world)
            opts="-h --output --help"
        weft__subcmd__rollback)
            opts="-h --to --dry-run --break-callers --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__rollout)
            opts="-h --output --help status pause resume promote abort help"
        weft__subcmd__rollout__subcmd__abort)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__rollout__subcmd__help)
            opts="status pause resume promote abort help"
        weft__subcmd__rollout__subcmd__help__subcmd__abort)
            opts=""
        weft__subcmd__rollout__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__rollout__subcmd__help__subcmd__pause)
            opts=""
        weft__subcmd__rollout__subcmd__help__subcmd__promote)
            opts=""
        weft__subcmd__rollout__subcmd__help__subcmd__resume)
            opts=""
        weft__subcmd__rollout__subcmd__help__subcmd__status)
            opts=""
        weft__subcmd__rollout__subcmd__pause)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__rollout__subcmd__promote)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__rollout__subcmd__resume)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__rollout__subcmd__status)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__run)
            opts="-h --env --files --allow --timeout --memory --data --output --help"
        weft__subcmd__schedule)
            opts="-h --output --help run help"
        weft__subcmd__schedule__subcmd__help)
            opts="run help"
        weft__subcmd__schedule__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__schedule__subcmd__help__subcmd__run)
            opts=""
        weft__subcmd__schedule__subcmd__run)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__schema)
            opts="-h --output --help"
        weft__subcmd__secret)
            opts="-h --output --help put list delete key reseal help"
        weft__subcmd__secret__subcmd__delete)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__secret__subcmd__help)
            opts="put list delete key reseal help"
        weft__subcmd__secret__subcmd__help__subcmd__delete)
            opts=""
        weft__subcmd__secret__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__secret__subcmd__help__subcmd__key)
            opts="new show"
        weft__subcmd__secret__subcmd__help__subcmd__key__subcmd__new)
            opts=""
        weft__subcmd__secret__subcmd__help__subcmd__key__subcmd__show)
            opts=""
        weft__subcmd__secret__subcmd__help__subcmd__list)
            opts=""
        weft__subcmd__secret__subcmd__help__subcmd__put)
            opts=""
        weft__subcmd__secret__subcmd__help__subcmd__reseal)
            opts=""
        weft__subcmd__secret__subcmd__key)
            opts="-h --output --help new show help"
        weft__subcmd__secret__subcmd__key__subcmd__help)
            opts="new show help"
        weft__subcmd__secret__subcmd__key__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__secret__subcmd__key__subcmd__help__subcmd__new)
            opts=""
        weft__subcmd__secret__subcmd__key__subcmd__help__subcmd__show)
            opts=""
        weft__subcmd__secret__subcmd__key__subcmd__new)
            opts="-h --root-key --data --output --help"
        weft__subcmd__secret__subcmd__key__subcmd__show)
            opts="-h --root-key --data --output --help"
        weft__subcmd__secret__subcmd__list)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__secret__subcmd__put)
            opts="-h --from-file --public-key --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__secret__subcmd__reseal)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__spy)
            opts="-h --hide --rate --count --duration --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__sql)
            opts="-h --provider --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__supervise)
            opts="-h --output --help"
        weft__subcmd__test)
            opts="-f -h --fake --keep --fault --fail --as --delay --header --for --file --overlay --set --output --help"
        weft__subcmd__token)
            opts="-h --output --help create list revoke help"
        weft__subcmd__token__subcmd__create)
            opts="-h --role --payloads --stores --expires --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__token__subcmd__help)
            opts="create list revoke help"
        weft__subcmd__token__subcmd__help__subcmd__create)
            opts=""
        weft__subcmd__token__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__token__subcmd__help__subcmd__list)
            opts=""
        weft__subcmd__token__subcmd__help__subcmd__revoke)
            opts=""
        weft__subcmd__token__subcmd__list)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__token__subcmd__revoke)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__top)
            opts="-h --window --sort --filter --once --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help apps actors routes calls providers hosts push endpoints statements servers"
        weft__subcmd__trace)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__uncordon)
            opts="-h --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__up)
            opts="-h --allow-http --print-manifest --concurrency --queue --queue-wait --timeout --stream-timeout --cpu-time --memory --reuse --reuse-idle --ignore-client-abort --max-body --purpose --http --https --tls --redirect-http --trusted-proxy --proxy-guests --preview-from --capacity-target --monitor --admin --admin-tls --data --profile --instances --no-instance-restore --restore-changed --restore-growth --verify-restore --reuse-memory --unload-after --loaded-components --artifact-bytes --root-key --secret-files --head-timeout --idle-timeout --body-rate --body-pause --connections --shutdown-delay --drain-timeout --log-format --output --help"
        weft__subcmd__validate)
            opts="-h --overlay --set --output --help"
        weft__subcmd__verbose)
            opts="-h --level --sample --for --stop --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help"
        weft__subcmd__wit)
            opts="-h --output --help list add help"
        weft__subcmd__wit__subcmd__add)
            opts="-f -h --to --file --data --server --server-ca --nats --lattice --nats-creds --nats-nkey --nats-ca --nats-cert --nats-tls-first --namespace --output --help wasi:keyvalue weft:sql wasi:blobstore wasmcloud:messaging wasmcloud:postgres wasi:http wasi:config wasmcloud:secrets wasi:logging wasmcloud:bus weft:calls weft:keyvalue weft:sql-batch weft:sql-errors weft:sql-timeout weft:passwords weft:awaited wasi:cli wasi:filesystem wasi:clocks wasi:random wasi:io wasi:sockets wasi:tls wasi:otel wasi:http/incoming-handler wasi:keyvalue/watcher wasi:cli/run wasmcloud:messaging/handler wasmcloud:messaging/incoming-handler"
        weft__subcmd__wit__subcmd__help)
            opts="list add help"
        weft__subcmd__wit__subcmd__help__subcmd__add)
            opts=""
        weft__subcmd__wit__subcmd__help__subcmd__help)
            opts=""
        weft__subcmd__wit__subcmd__help__subcmd__list)
            opts=""
        weft__subcmd__wit__subcmd__list)
            opts="-h --output --help"
